//! Renders `spec.restrictLocalApi` for the sidecars, and generates its token.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::agents::{Agent, LocalRoutes};
use decree_wire::document::local_api::{LocalApi, TOKEN_FILE, parse_token};

use crate::model::credentials::Data;

pub(super) fn render(spec: &DecisionEngineSpec) -> Option<LocalApi> {
    let classes = |routes: LocalRoutes| -> Vec<String> {
        spec.agents.iter().filter(|agent| allows(agent, routes)).map(|agent| agent.class.clone()).collect()
    };
    spec.restricts_local_api().then(|| LocalApi {
        commands: Some(classes(LocalRoutes::Commands)),
        decisions: classes(LocalRoutes::Decisions),
        ..LocalApi::default()
    })
}

fn allows(agent: &Agent, routes: LocalRoutes) -> bool {
    match &agent.local_api {
        Some(allowed) => allowed.contains(&routes),
        None => routes == LocalRoutes::Commands && agent.apply.is_some(),
    }
}

/// Adds the token to the sidecars' `files`. It is random unless `stored` is a valid token. An unrestricted engine has one
/// too, because it is also the key of the callers' hashes.
pub fn add_token(stored: Option<&[u8]>, files: &mut Data) {
    let random = || uuid::Uuid::new_v4().simple().to_string();
    let token = stored.and_then(parse_token).map_or_else(random, str::to_owned);
    files.insert(TOKEN_FILE.into(), token.into_bytes());
}
