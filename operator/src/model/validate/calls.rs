//! Validates which calls to upstreams are recorded, routed and streamed.

use decree_crds::DecisionEngine;
use decree_wire::hook::route::{Prefix, Routes};

use crate::model::conditions::ValidationErrors;
use crate::model::spec::Class;

/// Adds the recorded upstreams to the settings of every class. Only a class with a hook gets their routes.
pub(super) fn add(object: &DecisionEngine, classes: &mut [Class], errors: &mut ValidationErrors) {
    let mut recorded = Vec::new();
    let mut streamed = Vec::new();
    let mut routed = Routes::new();
    for upstream in &object.spec.upstreams {
        let name = &upstream.name;
        let field = format!("spec.upstreams[{name}]");
        let additions = object.spec_additions().upstream(name);
        if upstream.record {
            recorded.push(name.clone());
        }
        if additions.stream {
            errors.require(upstream.record, format!("{field}.stream requires record: true"));
            streamed.push(name.clone());
        }
        let Some(url) = &additions.match_url else { continue };
        errors.require(upstream.record, format!("{field}.matchUrl requires record: true"));
        match url.parse::<Prefix>() {
            Ok(prefix) => _ = routed.insert(name.clone(), prefix.to_string()),
            Err(error) => errors.require(false, format!("{field}.matchUrl {error}")),
        }
    }
    for class in classes {
        let extensions = &mut class.settings.extensions;
        extensions.recorded.clone_from(&recorded);
        extensions.streamed.clone_from(&streamed);
        if extensions.deterministic.is_some() {
            extensions.routed.clone_from(&routed);
        }
    }
}
