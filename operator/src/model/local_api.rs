//! Renders `spec.restrictLocalApi` for the sidecars, and generates its token.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::{Agent, LocalRoutes};
use decree_wire::document::local_api::{LocalApi, TOKEN_FILE, parse_token};

use crate::model::credentials::Data;

pub(super) fn render(spec: &DecisionEngineSpec) -> Option<LocalApi> {
    let classes = |routes: LocalRoutes| -> Vec<String> {
        spec.agents.iter().filter(|agent| allows(agent, routes)).map(|agent| agent.class.clone()).collect()
    };
    let mut api = spec.restrict_local_api.then(LocalApi::default)?;
    api.token = Some(TOKEN_FILE.into());
    api.commands = classes(LocalRoutes::Commands);
    api.decisions = classes(LocalRoutes::Decisions);
    Some(api)
}

fn allows(agent: &Agent, routes: LocalRoutes) -> bool {
    match &agent.local_api {
        Some(allowed) => allowed.contains(&routes),
        None => routes == LocalRoutes::Commands && agent.apply.is_some(),
    }
}

/// Adds the token to the sidecars' `files`, if the spec needs one. It is random unless `stored` is a valid token.
pub fn add_token(spec: &DecisionEngineSpec, stored: Option<&[u8]>, files: &mut Data) {
    if spec.restrict_local_api {
        let random = || uuid::Uuid::new_v4().simple().to_string();
        files.insert(
            TOKEN_FILE.into(),
            stored.and_then(parse_token).map_or_else(random, str::to_owned).into_bytes(),
        );
    }
}
