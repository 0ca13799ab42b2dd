//! Reads an engine's state from Kubernetes and from its sidecars.

use std::rc::Rc;

use anyhow::{Result, anyhow};
use decree_crds::engine::status::Digests;
use decree_crds::{DecisionEngine, labels};
use decree_operator::model::reasons::Group;
use decree_operator::model::subscriptions;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::EngineName;
use kube::ResourceExt;

use super::agent::{Address, Agent};
use super::engine::{Engine, Snapshot};
use crate::client::cluster::{Cluster, engine_conditions, message};
use crate::client::{agents, health};
use crate::util::object_name;

pub(super) async fn engines(cluster: &Cluster) -> Result<Vec<EngineName>> {
    let (engines, _) = health::engines(cluster, &mut Vec::new()).await?;
    let name = |engine: &DecisionEngine| EngineName {
        namespace: engine.namespace().unwrap_or_default(),
        name: engine.name_any(),
    };
    Ok(engines.iter().map(name).collect())
}

pub(super) async fn engine(cluster: &Rc<Cluster>, name: &EngineName) -> Result<Engine> {
    for part in [&name.namespace, &name.name] {
        object_name::name(part).map_err(|why| anyhow!("there is no engine {name}: {why}"))?;
    }
    let object = Box::pin(cluster.engine_in(&name.namespace, &name.name)).await?;
    let (pods, group) =
        tokio::join!(Box::pin(agents::list(cluster, &object)), Box::pin(cluster.group(&object)));
    // The group only adds findings and the leader, so the user needs no permission to read it.
    let pods = pods?;
    let mut diagnosis =
        health::engine::diagnosis(&object, group.as_ref().ok().and_then(Option::as_ref), &pods);
    if let Err(error) = &group {
        let why = format!("Cannot read the engine's ConsensusGroup: {error:#}");
        diagnosis.add_gap(&[Group::NotServing, Group::DataAtRisk], why);
    }
    let agents: Vec<_> = pods.into_iter().map(|pod| agent(cluster, &object, pod)).collect();
    let status = object.status.clone().unwrap_or_default();
    Ok(Engine {
        name: name.clone(),
        backend: match (&object.spec.consensus_group, &object.spec.pulsar) {
            (Some(_), _) => "Raft",
            (None, Some(_)) => "Pulsar",
            (None, None) => "Kafka",
        },
        digests: status.digests.unwrap_or(Digests::Unknown),
        snapshots: object
            .spec
            .agents
            .iter()
            .filter_map(|agent| snapshot(&agent.class, &object, &agents))
            .collect(),
        agents,
        leader: group.ok().flatten().and_then(|group| group.status?.leader),
        subscriptions: status.subscriptions,
        read_only: message(engine_conditions(&object), reason::READ_ONLY).is_some(),
        conditions: shown_conditions(&object),
        diagnosis,
        skipped: status.skipped.iter().filter_map(|place| u64::try_from(place.position).ok()).collect(),
        export: None,
    })
}

fn agent(
    cluster: &Rc<Cluster>,
    engine: &DecisionEngine,
    agents::Agent { pod, name, status }: agents::Agent,
) -> Agent {
    let reported = status.as_ref().ok().and_then(|status| status.class.as_ref());
    let only = match engine.spec.agents.as_slice() {
        [agent] => Some(&agent.class),
        _ => None,
    };
    Agent {
        name,
        class: reported.or(pod.labels().get(labels::CLASS)).or(only).cloned(),
        ready: agents::is_ready(&pod) && agents::is_injected(&pod),
        status,
        address: Address::Pod(Rc::clone(cluster), Box::new(pod)),
    }
}

/// The class's newest snapshot according to its agents, or else to the engine's status.
fn snapshot(class: &str, engine: &DecisionEngine, agents: &[Agent]) -> Option<Snapshot> {
    Snapshot::newest(class, agents).or_else(|| {
        let known = engine.status.as_ref()?.snapshots.iter().find(|known| known.class == class)?;
        let position = known.position.unsigned_abs();
        let bytes = known.bytes.unsigned_abs();
        Some(Snapshot { class: class.to_owned(), position, bytes, time: known.time.as_ref()?.0 })
    })
}

fn shown_conditions(engine: &DecisionEngine) -> Vec<Trouble> {
    let shown = engine_conditions(engine).iter().filter(|condition| match condition.type_.as_str() {
        reason::IMPORT_PENDING | reason::IMPORT_FAILED => condition.status == "True",
        // It is false while the operator waits for the agents.
        reason::READ_ONLY => true,
        subscriptions::CONDITION => condition.status == "False",
        _ => false,
    });
    shown
        .map(|condition| Trouble { reason: condition.reason.clone(), message: condition.message.clone() })
        .collect()
}
