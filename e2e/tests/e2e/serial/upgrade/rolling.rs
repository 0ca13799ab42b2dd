//! Rolls one engine on each backend from the previous release to this checkout and back, while clients write.
//!
//! The logs are trimmed, so each release's new pods must restore the snapshots that the other release took.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::ensure_same_commands_once;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::{manifests, s3};
use decree_e2e::workload::posting::{Posted, Posting, Tally};
use serde_json::json;

use super::{
    TIMEOUT, ensure_no_alarm, is_trimmed, pin, roll_back_operator, upgrade_in_place, upgrade_operator,
    wait_upgraded, with_previous_release,
};

const KAFKA: &str = "kafka";
const RAFT: &str = "raft";
const ENGINES: [&str; 2] = [KAFKA, RAFT];
/// Low, because trimming needs two snapshots, and the release is built without optimization.
const SNAPSHOT_EVERY: u64 = 30;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_upgrade_and_a_rollback_under_load_lose_nothing_on_either_backend() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("rolling", |namespace| {
            start_engines(namespace)?;
            let kafka = namespace.service_client(KAFKA)?;
            let raft = namespace.service_client(RAFT)?;
            let (((), on_raft), on_kafka) = load(&kafka)
                .during(|on_kafka| load(&raft).during(|on_raft| roll(namespace, [on_kafka, on_raft])))?;
            check_nothing_lost(namespace, KAFKA, &on_kafka)?;
            check_nothing_lost(namespace, RAFT, &on_raft)
        })
    })
}

fn start_engines(namespace: &Namespace) -> Result<()> {
    namespace.start_s3()?;
    for (name, backend) in [(KAFKA, Backend::Kafka), (RAFT, Backend::Raft)] {
        let mut engine = manifests::grouped(manifests::replicated_recorder_engine(namespace.cluster(), name));
        engine["spec"]["snapshots"] = s3::snapshots(SNAPSHOT_EVERY);
        engine["spec"]["snapshots"]["trimLog"] = json!(backend == Backend::Kafka);
        namespace.apply_on(engine, backend)?;
        namespace.apply(&manifests::recorders(name, 3, &[]).to_string())?;
    }
    namespace.wait_group(RAFT, 3, 3, TIMEOUT)?;
    wait_upgraded(namespace, KAFKA, 0).map(drop)
}

fn load(service: &Client) -> Posting<'_> {
    let pace = Duration::from_millis(100);
    Posting { service, path: "/decisions", name: "load", clients: 2, pace, retry_timeout: TIMEOUT }
}

fn roll(namespace: &Namespace, tallies: [&Tally; 2]) -> Result<()> {
    let more_commands = || tallies.iter().try_for_each(|tally| tally.wait_more(50, TIMEOUT));
    for engine in ENGINES {
        let agent = wait_upgraded(namespace, engine, 0)?.remove(0);
        namespace
            .wait("a trimmed log", TIMEOUT, || Ok(is_trimmed(namespace, engine, &agent)?.then_some(())))?;
        pin(namespace, engine)?;
    }

    upgrade_operator(namespace.cluster())?;
    for engine in ENGINES {
        let agents = wait_upgraded(namespace, engine, 0)?;
        namespace.delete_pod(&agents[0].pod)?;
        wait_upgraded(namespace, engine, 1)?;
        upgrade_in_place(namespace, &agents[1])?;
        wait_upgraded(namespace, engine, 2)?;
    }
    more_commands()?;
    restart(namespace, 3)?;
    ENGINES.into_iter().try_for_each(|engine| wait_next_snapshot(namespace, engine))?;

    roll_back_operator(namespace.cluster())?;
    restart(namespace, 0)?;
    more_commands()
}

/// Restarts both workloads. Afterward, each must have this many `upgraded` sidecars, which all started from a snapshot.
fn restart(namespace: &Namespace, upgraded: usize) -> Result<()> {
    for engine in ENGINES {
        namespace.restart(&format!("deployment/{engine}"))?;
    }
    for engine in ENGINES {
        namespace.wait_rollout(&format!("deployment/{engine}"))?;
        for agent in wait_upgraded(namespace, engine, upgraded)? {
            let snapshots = agent.status()?["snapshots"].take();
            ensure!(snapshots["restored"].is_number(), "{}: {snapshots}", agent.pod);
        }
        ensure_no_alarm(namespace, engine)?;
    }
    Ok(())
}

/// Waits for a snapshot that only the current pods can have taken.
fn wait_next_snapshot(namespace: &Namespace, engine: &str) -> Result<()> {
    let agent = namespace.wait_agents(engine, 3, TIMEOUT)?.remove(0);
    let position = agent.replica()?["position"].as_u64();
    namespace.wait("the next snapshot", TIMEOUT, || {
        Ok((agent.status()?["snapshots"]["newest"]["position"].as_u64() > position).then_some(()))
    })
}

fn check_nothing_lost(namespace: &Namespace, engine: &str, posted: &Posted) -> Result<()> {
    posted.ensure_all_acknowledged()?;
    let agents = namespace.wait_agents(engine, 3, TIMEOUT)?;
    let digest = namespace.wait_equal_digests(&agents, TIMEOUT)?;
    let recorded = ensure_same_commands_once(&agents)?;
    let ids = recorded.iter().map(|command| command["id"].as_str().context("find a command's ID"));
    let ids: BTreeSet<&str> = ids.collect::<Result<_>>()?;
    let lost: Vec<_> = posted.acknowledged.iter().filter(|id| !ids.contains(id.as_str())).collect();
    ensure!(lost.is_empty(), "engine {engine} lost {lost:?}");
    println!(
        "{engine}: {} acknowledged, slowest {:?}, digest {digest}",
        posted.acknowledged.len(),
        posted.slowest
    );
    Ok(())
}
