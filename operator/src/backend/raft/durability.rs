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
/// The default is `Published` if all disks are ephemeral and the group can recover from its decisions topic.
/// If Kafka is used only for ingest, the default stays `Quorum`, because a Kafka outage would otherwise block
/// every acknowledgment.
///
/// # Errors
/// If the spec requires `Published` and the engine has no Kafka cluster.
pub fn wanted(spec: &ConsensusGroupSpec, kafka: bool, pods: &[QueriedPod]) -> Result<Durability, Problem> {
    match spec.durability {
        Some(Wanted::Quorum) => Ok(Durability::Quorum),
        Some(Wanted::Published) if kafka => Ok(Durability::Published),
        Some(Wanted::Published) => Err(Problem::person(
            "KafkaMissing",
            "spec.durability is Published, but the engine has no Kafka cluster to publish to. Set spec.kafka \
             on the DecisionEngine, or set spec.durability to Quorum."
                .to_owned(),
        )),
        None => {
            let keeps = |asked: &QueriedPod| Status::of(&asked.pod).is_some_and(|status| status.claim.is_some());
            let ends = !pods.iter().any(keeps);
            let published = spec.publish.is_some() && once(spec, kafka) && ends;
            Ok(if published { Durability::Published } else { Durability::Quorum })
        }
    }
}

/// Whether entries are published exactly once, so that the log can be restored from the decisions topic.
#[must_use]
pub fn once(spec: &ConsensusGroupSpec, kafka: bool) -> bool {
    kafka && spec.publish.as_ref().is_none_or(|publish| publish.guarantee == Guarantee::ExactlyOnce)
}

/// Whether the log outlives the group's pods. It does if every member has a persistent volume, or if every
/// acknowledged entry is published exactly once, which allows automatic recovery.
#[must_use]
pub fn outlives(spec: &ConsensusGroupSpec, status: &ConsensusGroupStatus, kafka: bool) -> bool {
    let kept = !status.members.is_empty() && status.members.iter().all(|member| member.claim.is_some());
    let genesis = status.genesis.as_ref();
    let published = genesis.is_some_and(|genesis| genesis.durability == DurabilityStatus::Published);
    kept || (published && once(spec, kafka))
}

/// Warnings for spec settings that cannot take effect.
#[must_use]
pub fn alerts(spec: &ConsensusGroupSpec, kafka: bool, genesis: Option<&Genesis>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let is = |wanted: Wanted| match wanted {
        Wanted::Quorum => Durability::Quorum,
        Wanted::Published => Durability::Published,
    };
    if let (Some(wanted), Some(genesis)) = (spec.durability.map(is), genesis)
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
    fn often() -> ConsensusGroupSpec {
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
    fn what_ends_with_its_pods_is_published_where_it_can_be() {
        let (empty, lasting) = (pod(None), pod(Some("state-a-0")));
        let decided = |durability, publish, kafka, pods: &[QueriedPod]| {
            wanted(&spec(durability, publish), kafka, pods).ok()
        };
        let (quorum, published) = (Some(Durability::Quorum), Some(Durability::Published));
        assert_eq!(decided(None, true, true, std::slice::from_ref(&empty)), published);
        assert_eq!(decided(None, true, true, &[empty.clone(), lasting]), quorum);
        assert_eq!(decided(None, false, true, std::slice::from_ref(&empty)), quorum);
        assert_eq!(decided(None, true, false, std::slice::from_ref(&empty)), quorum);
        assert_eq!(decided(Some(Wanted::Published), false, true, &[]), published);
        assert_eq!(decided(Some(Wanted::Quorum), true, true, &[]), quorum);
        assert_eq!(decided(Some(Wanted::Published), true, false, &[]), None);
        assert_eq!(wanted(&often(), true, &[empty]).ok(), quorum, "it would not go on with that by itself");
    }

    #[test]
    fn it_is_published_once_unless_the_spec_says_otherwise() {
        assert!(once(&spec(None, true), true) && once(&spec(None, false), true));
        assert!(!once(&spec(None, true), false) && !once(&often(), true));
    }

    #[test]
    fn a_log_outlives_its_pods_on_volumes_of_all_or_in_kafka() {
        let member =
            |claim: Option<&str>| MemberStatus { claim: claim.map(str::to_owned), ..MemberStatus::default() };
        let group = |durability, claims: &[Option<&str>]| ConsensusGroupStatus {
            genesis: Some(GenesisStatus { durability, ..GenesisStatus::default() }),
            members: claims.iter().map(|claim| member(*claim)).collect(),
            ..ConsensusGroupStatus::default()
        };
        let outlives =
            |status: &ConsensusGroupStatus, kafka| super::outlives(&spec(None, true), status, kafka);
        let kept = |claims: &[Option<&str>]| outlives(&group(DurabilityStatus::Quorum, claims), true);
        assert!(kept(&[Some("a")]) && kept(&[Some("a"), Some("b")]));
        assert!(
            !kept(&[]) && !kept(&[None]) && !kept(&[Some("a"), None]),
            "what one alone has is on its disk"
        );
        let published = group(DurabilityStatus::Published, &[None]);
        assert!(outlives(&published, true) && !outlives(&published, false));
        assert!(!super::outlives(&often(), &published, true), "a person would have to let it go on");
    }

    #[test]
    fn it_stays_what_it_was_and_that_is_said() {
        let (incarnation, base, first) = (Incarnation("i".into()), Position(0), MemberId(1));
        let genesis = Genesis { incarnation, base, first, durability: Durability::Quorum, ancestors: vec![] };
        let reasons = |wanted, kafka| -> Vec<_> {
            alerts(&spec(wanted, true), kafka, Some(&genesis)).iter().map(|alert| alert.reason).collect()
        };
        assert_eq!(reasons(Some(Wanted::Published), true), ["DurabilityFixed"]);
        assert_eq!(reasons(Some(Wanted::Quorum), true), [""; 0]);
        assert_eq!(reasons(None, false), ["KafkaMissing"]);
    }
}
