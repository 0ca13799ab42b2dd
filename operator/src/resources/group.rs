//! Renders the consensus group section of the sidecar configuration.

use decree_crds::ConsensusGroupSpec;
use decree_wire::document::file;
use decree_wire::document::group::{Group, Issuer};
use decree_wire::group::Genesis;
use decree_wire::member::Timings;

use crate::model::duration::milliseconds;

/// The configuration for group `name`. Sidecars wait until `genesis` is set. `issuer` is the address that
/// issues their certificates, and `authorities` is the CA bundle that verifies those.
pub fn group(
    name: &str,
    spec: &ConsensusGroupSpec,
    genesis: Option<Genesis>,
    issuer: &str,
    authorities: Option<String>,
) -> Group {
    let Timings { election_timeout_ms, heartbeat_interval_ms } = timings(spec);
    Group {
        name: name.to_owned(),
        genesis,
        election_timeout_ms,
        heartbeat_interval_ms,
        issuer: Some(Issuer { address: issuer.to_owned(), authorities: file::ISSUER.to_owned() }),
        authorities,
        ..Group::default()
    }
}

/// The Raft timings that members start with.
pub fn timings(spec: &ConsensusGroupSpec) -> Timings {
    Timings {
        election_timeout_ms: milliseconds(spec.election_timeout),
        heartbeat_interval_ms: milliseconds(spec.heartbeat_interval),
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::document::Document;

    use super::*;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::{Backend, example};

    #[test]
    fn the_group_configuration_round_trips_without_a_genesis() {
        let mut engine = example();
        engine.order = Backend::Group("policy".into());
        let spec = ConsensusGroupSpec::default();
        let group = group("policy", &spec, None, "decree-webhook.decree.svc:443", Some("PEM".into()));
        let written = render(
            &decree_crds::DecisionEngine::new("e", Default::default()),
            &engine,
            "cluster",
            Log::Group(Box::new(group)),
        );
        let read = Document::read(&serde_json::to_vec(&written).unwrap()).unwrap();
        assert_eq!(read, written);
        assert!(read.kafka.is_none());
        let group = read.group.unwrap();
        assert_eq!((group.election_timeout_ms, group.heartbeat_interval_ms), (1000, 100));
        assert_eq!(group.authorities.as_deref(), Some("PEM"));
        assert_eq!(written.files().collect::<Vec<_>>(), ["issuer-ca.crt"]);
    }
}
