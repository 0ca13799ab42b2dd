//! Resolves a group's durability mode, which determines when proposals are acknowledged, and checks its Kafka
//! requirements.

use decree_crds::ConsensusGroupSpec;
use decree_crds::group::status::{ConsensusGroupStatus, DurabilityStatus};
use decree_crds::group::{Durability as Wanted, Guarantee};
use decree_wire::group::{Durability, Genesis};

use super::pod::QueriedPod;
use crate::admission::inject::metadata::Status;
use crate::model::conditions::{Alert, Problem};

/// The durability for a group that starts now.
///
/// The default is `Published` if no application pod has a claim and the group can recover from its decisions topic.
/// If Kafka is used only for ingest, the default stays `Quorum`, because a Kafka outage would otherwise block
/// every acknowledgment.
///
/// # Errors
/// If the spec requires `Published` and the engine has no Kafka cluster.
pub fn resolve(spec: &ConsensusGroupSpec, kafka: bool, pods: &[QueriedPod]) -> Result<Durability, Problem> {
    match spec.durability {
        Some(Wanted::Quorum) => Ok(Durability::Quorum),
        Some(Wanted::Published) if kafka => Ok(Durability::Published),
        Some(Wanted::Published) => Err(Problem::needs_action(
            "KafkaMissing",
            "spec.durability is Published, but the engine has no Kafka cluster to publish to. Set spec.kafka \
             on the DecisionEngine, or set spec.durability to Quorum."
                .to_owned(),
        )),
        None => {
            // A dedicated voter has no injection status.
            let has_claim = |queried: &QueriedPod| {
                Status::of(&queried.pod).is_some_and(|status| status.claim.is_some())
            };
            let all_ephemeral = !pods.iter().any(has_claim);
            let published = spec.publish.is_some() && is_exactly_once(spec, kafka) && all_ephemeral;
            Ok(if published { Durability::Published } else { Durability::Quorum })
        }
    }
}

/// Whether entries are published exactly once, so that the log can be restored from the decisions topic.
pub(crate) fn is_exactly_once(spec: &ConsensusGroupSpec, kafka: bool) -> bool {
    kafka && spec.publish.as_ref().is_none_or(|publish| publish.guarantee == Guarantee::ExactlyOnce)
}

/// Whether the log outlives the group's pods. It does if every member has a persistent volume, or if every
/// acknowledged entry is published exactly once, which allows automatic recovery.
pub(crate) fn log_outlives_pods(
    spec: &ConsensusGroupSpec,
    status: &ConsensusGroupStatus,
    kafka: bool,
) -> bool {
    let on_volumes = !status.members.is_empty() && status.members.iter().all(|member| member.claim.is_some());
    let genesis = status.genesis.as_ref();
    let published = genesis.is_some_and(|genesis| genesis.durability == DurabilityStatus::Published);
    on_volumes || (published && is_exactly_once(spec, kafka))
}

/// Warnings for spec settings that cannot take effect.
pub fn alerts(spec: &ConsensusGroupSpec, kafka: bool, genesis: Option<&Genesis>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let to_wire = |wanted: Wanted| match wanted {
        Wanted::Quorum => Durability::Quorum,
        Wanted::Published => Durability::Published,
    };
    if let Some(wanted) = spec.durability.map(to_wire)
        && let Some(genesis) = genesis
        && wanted != genesis.durability
    {
        alerts.push(Alert {
            reason: "DurabilityFixed",
            message: format!(
                "spec.durability is {wanted:?}, but the group started with {:?}, which cannot be changed. \
                 Revert the field, or create a new DecisionEngine and ConsensusGroup.",
                genesis.durability
            ),
        });
    }
    let publishes = spec.publish.is_some() || genesis.is_some_and(|g| g.durability == Durability::Published);
    if !kafka && (spec.ingest.is_some() || publishes) {
        alerts.push(Alert {
            reason: "KafkaMissing",
            message:
                "The group is configured to ingest from or publish to Kafka, but its engine has no Kafka \
                      cluster. Set spec.kafka on the DecisionEngine."
                    .to_owned(),
        });
    }
    alerts
}

#[cfg(test)]
mod tests {
    use decree_crds::group::Publish;
    use decree_crds::group::status::{GenesisStatus, MemberStatus};
    use decree_wire::group::MemberId;
    use decree_wire::position::{Incarnation, Position};

    use super::*;

    fn spec(durability: Option<Wanted>, publish: bool) -> ConsensusGroupSpec {
        let publish = publish.then(Publish::default);
        ConsensusGroupSpec { durability, publish, ..ConsensusGroupSpec::default() }
    }

    /// A spec that publishes at least once, so the decisions topic may contain duplicates.
    fn at_least_once() -> ConsensusGroupSpec {
        let publish = Some(Publish { guarantee: Guarantee::AtLeastOnce, ..Publish::default() });
        ConsensusGroupSpec { publish, ..ConsensusGroupSpec::default() }
    }

    fn pod(claim: Option<&str>) -> QueriedPod {
        let status = serde_json::json!({
            "operator": "1", "engine": "e", "class": "c", "application": "a", "container": "decree", "image": "i",
            "volumes": [], "claim": claim,
        });
        let pod = serde_json::json!({
            "metadata": {"name": "a", "annotations": {decree_crds::labels::STATUS: status.to_string()}},
            "spec": {"containers": []},
        });
        QueriedPod {
            pod: std::sync::Arc::new(serde_json::from_value(pod).unwrap()),
            agent: None,
            answer: None,
        }
    }

    #[test]
    fn the_default_is_published_only_with_ephemeral_disks_and_exactly_once_publishing() {
        let empty = pod(None);
        let persistent = pod(Some("state-a-0"));
        let decided = |durability, publish, kafka, pods: &[QueriedPod]| {
            resolve(&spec(durability, publish), kafka, pods).ok()
        };
        let quorum = Some(Durability::Quorum);
        let published = Some(Durability::Published);
        assert_eq!(decided(None, true, true, std::slice::from_ref(&empty)), published);
        assert_eq!(decided(None, true, true, &[empty.clone(), persistent]), quorum);
        assert_eq!(decided(None, false, true, std::slice::from_ref(&empty)), quorum);
        assert_eq!(decided(None, true, false, std::slice::from_ref(&empty)), quorum);
        assert_eq!(decided(Some(Wanted::Published), false, true, &[]), published);
        assert_eq!(decided(Some(Wanted::Quorum), true, true, &[]), quorum);
        assert_eq!(decided(Some(Wanted::Published), true, false, &[]), None);
        assert_eq!(
            resolve(&at_least_once(), true, &[empty]).ok(),
            quorum,
            "at-least-once publishing allows no automatic recovery"
        );
    }

    #[test]
    fn publishing_is_exactly_once_unless_the_spec_says_otherwise() {
        assert!(is_exactly_once(&spec(None, true), true) && is_exactly_once(&spec(None, false), true));
        assert!(!is_exactly_once(&spec(None, true), false) && !is_exactly_once(&at_least_once(), true));
    }

    #[test]
    fn the_log_outlives_its_pods_if_all_have_volumes_or_it_is_published_exactly_once() {
        let member =
            |claim: Option<&str>| MemberStatus { claim: claim.map(str::to_owned), ..MemberStatus::default() };
        let group = |durability, claims: &[Option<&str>]| ConsensusGroupStatus {
            genesis: Some(GenesisStatus { durability, ..GenesisStatus::default() }),
            members: claims.iter().map(|claim| member(*claim)).collect(),
            ..ConsensusGroupStatus::default()
        };
        let outlives =
            |status: &ConsensusGroupStatus, kafka| super::log_outlives_pods(&spec(None, true), status, kafka);
        let on_volumes = |claims: &[Option<&str>]| outlives(&group(DurabilityStatus::Quorum, claims), true);
        assert!(on_volumes(&[Some("a")]) && on_volumes(&[Some("a"), Some("b")]));
        assert!(
            !on_volumes(&[]) && !on_volumes(&[None]) && !on_volumes(&[Some("a"), None]),
            "a member without a volume may hold the only copy of an entry"
        );
        let published = group(DurabilityStatus::Published, &[None]);
        assert!(outlives(&published, true) && !outlives(&published, false));
        assert!(
            !super::log_outlives_pods(&at_least_once(), &published, true),
            "recovery would need an administrator's approval"
        );
    }

    #[test]
    fn a_changed_durability_or_missing_kafka_cluster_raises_a_warning() {
        let incarnation = Incarnation("i".into());
        let base = Position(0);
        let first = MemberId(1);
        let genesis = Genesis { incarnation, base, first, durability: Durability::Quorum, ancestors: vec![] };
        let reasons = |wanted, kafka| -> Vec<_> {
            alerts(&spec(wanted, true), kafka, Some(&genesis)).iter().map(|alert| alert.reason).collect()
        };
        assert_eq!(reasons(Some(Wanted::Published), true), ["DurabilityFixed"]);
        assert_eq!(reasons(Some(Wanted::Quorum), true), [""; 0]);
        assert_eq!(reasons(None, false), ["KafkaMissing"]);
    }
}
