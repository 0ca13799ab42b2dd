//! Refuses `deliverHeaders` in a class that checks no client, because any write would get those credentials. No I/O.

use decree_crds::engine::agents::Agent;

/// Why the class is invalid, if it is.
pub(super) fn error(agent: &Agent) -> Option<String> {
    let is_unchecked = agent.replicate.as_ref().is_some_and(|replicate| replicate.authorize.is_none());
    (is_unchecked && agent.app.deliver_headers.is_some()).then(|| {
        format!(
            "spec.agents[{}].app.deliverHeaders gives its credentials to the writes of every client, so set \
             replicate.authorize to a check, or to {{anyone: true}} if that is intended",
            agent.class
        )
    })
}

/// Admits anyone to the classes that already do so in their `stored` configuration, and reports them. Refusing such an
/// engine would stop its operation, and protect nothing.
#[cfg(feature = "controller")]
pub(crate) fn spare_running(
    engine: &mut decree_crds::DecisionEngine,
    stored: &decree_wire::document::Document,
) -> Vec<String> {
    let mut errors = Vec::new();
    for agent in &mut engine.spec.agents {
        if stored.class(Some(&agent.class)).is_some_and(|class| stored.gives_headers_to_anyone(class))
            && let Some(error) = error(agent)
            && let Some(replicate) = &mut agent.replicate
        {
            replicate.authorize = Some(decree_crds::engine::authorize::Authorize::anyone());
            errors.push(error);
        }
    }
    errors
}

#[cfg(feature = "controller")]
#[cfg(test)]
mod tests {
    use decree_crds::DecisionEngine;
    use decree_wire::document::Document;
    use serde_json::json;

    use super::*;
    use crate::model::validate::validate;

    fn engine(replicate: &str) -> DecisionEngine {
        let class = format!(
            "class: a, app: {{port: 80, deliverHeaders: {{secret: {{name: s}}}}}}, replicate: {replicate}"
        );
        let spec = format!("{{consensusGroup: {{name: g}}, agents: [{{{class}}}]}}");
        let mut engine = DecisionEngine::new("e", serde_yaml::from_str(&spec).unwrap());
        engine.metadata.namespace = Some("shop".into());
        engine
    }

    fn stored(deliver_headers: Option<&str>) -> Document {
        let mode = json!({"replicate": {"rules": [], "reads": "Local"}});
        let class = json!({"name": "a", "port": 80, "overdueAfterMs": 1, "mode": mode, "deliverHeaders": deliver_headers});
        Document { classes: vec![serde_json::from_value(class).unwrap()], ..Document::default() }
    }

    #[test]
    fn the_headers_need_a_check_or_the_consent_to_have_none() {
        assert!(validate(&engine("{}")).unwrap_err().message.contains("{anyone: true}"));
        validate(&engine("{authorize: {anyone: true}}")).unwrap();
        validate(&engine("{authorize: {path: /check}}")).unwrap();
        validate(&engine("{authorize: {anyone: true, path: /check}}")).unwrap_err();
    }

    #[test]
    fn only_a_class_that_already_runs_that_way_is_spared() {
        let mut object = engine("{}");
        for document in [Document::default(), stored(None)] {
            assert!(spare_running(&mut object, &document).is_empty());
            validate(&object).unwrap_err();
        }
        assert_eq!(spare_running(&mut object, &stored(Some("headers"))).len(), 1);
        validate(&object).unwrap();
    }
}
