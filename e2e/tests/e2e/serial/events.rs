//! A `read_committed` consumer sees each event once and in order, while the emitter, the Raft leader and a broker are
//! killed and a replica is rebuilt.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::checkers::cloud_events;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::{Posting, Tally};
use decree_wire::pod::CONTAINER;
use serde_json::{Value, json};

use super::repair;

const GUIDE: &str = include_str!("../../../../docs/how-to/subscriptions.md");
const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(180);
/// Further acknowledgments that show progress.
const PROGRESS_COMMANDS: usize = 40;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn each_event_is_seen_once_and_in_order_with_kafka() -> Result<()> {
    repair::in_namespace("events-kafka", |namespace| check(namespace, Backend::Kafka))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn each_event_is_seen_once_and_in_order_with_raft() -> Result<()> {
    repair::in_namespace("events-raft", |namespace| check(namespace, Backend::Raft))
}

fn check(namespace: &Namespace, backend: Backend) -> Result<()> {
    let cluster = namespace.cluster();
    let mut engine = manifests::counter_engine(cluster, ENGINE);
    engine["spec"]["events"] = guides::example(guides::after(GUIDE, "To Kafka")?)?["spec"]["events"].take();
    let topic =
        format!("{}.{}", engine["spec"]["events"]["topic"].as_str().context("topic")?, namespace.name());
    engine["spec"]["events"]["topic"] = json!(topic);
    if backend == Backend::Raft {
        engine["spec"]["consensusGroup"] = json!({"name": ENGINE});
        namespace.apply(&manifests::group(ENGINE, AGENTS).to_string())?;
    }
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::counters(ENGINE, AGENTS).to_string())?;
    namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

    let service = namespace.service_client(ENGINE)?;
    let pace = Duration::from_millis(50);
    let posting = Posting {
        service: &service,
        path: "/increment",
        name: "id",
        clients: 2,
        pace,
        retry_timeout: TIMEOUT,
    };
    let ((), posted) = posting.during(|tally| {
        namespace.kill_container(&emitter(namespace, tally)?, CONTAINER, "KILL")?;
        emitter(namespace, tally)?;
        if backend == Backend::Raft {
            namespace.kill_leader(ENGINE, TIMEOUT)?;
            emitter(namespace, tally)?;
        }
        cluster.kill_broker(1)?;
        // Its successor replays the whole log.
        namespace.delete_pod(&emitter(namespace, tally)?)?;
        cluster.start_broker(1)?;
        emitter(namespace, tally).map(drop)
    })?;
    posted.ensure_all_acknowledged()?;

    let events = namespace.wait("the last event", TIMEOUT, || {
        let events = cloud_events::events(cluster, &topic)?;
        Ok((events.len() >= posted.acknowledged.len()).then_some(events))
    })?;
    let text = |event: &Value, name: &str| event[name].as_str().unwrap_or_default().to_owned();
    for (index, event) in events.iter().enumerate() {
        let data: Value = serde_json::from_str(&text(event, "data"))?;
        ensure!(
            data["count"] == index + 1 && event["type"] == "dev.decree.outcome",
            "event {index} is {event}"
        );
    }
    let ids: BTreeSet<String> = events.iter().map(|event| text(event, "id")).collect();
    ensure!(ids == posted.acknowledged && ids.len() == events.len(), "the events are not the commands");
    let cursors = cloud_events::event_types(cluster, &format!("{topic}.cursors"))?;
    ensure!(cursors == ["dev.decree.cursor".to_owned()].into(), "{cursors:?}");
    println!("{} events, of which {} commands were sent more than once", events.len(), posted.repeated);
    Ok(())
}

/// Waits for more commands, and for an agent that has emitted them. Returns its pod's name.
fn emitter(namespace: &Namespace, tally: &Tally) -> Result<String> {
    tally.wait_more(PROGRESS_COMMANDS, TIMEOUT)?;
    let acknowledged = tally.acknowledged() as u64;
    namespace.wait("an emitter that has caught up", TIMEOUT, || {
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        let emits = |status: Value| {
            status["events"]["emitter"] == true && status["events"]["cursor"].as_u64() > Some(acknowledged)
        };
        Ok(agents.into_iter().find(|agent| agent.status().is_ok_and(emits)).map(|agent| agent.pod))
    })
}
