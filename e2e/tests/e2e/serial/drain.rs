//! During `kubectl drain` under load, no request fails permanently, nothing is lost or duplicated, and a
//! class's agents are never all evicted at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::checkers::fold::Fold;
use decree_e2e::cluster::NODES;
use decree_e2e::fixtures::agents::is_serving;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::join;
use decree_e2e::workload::posting::Posting;

use super::repair;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
const AGENTS: usize = 3;
const DRAINED: &str = "node1";

/// All agents run on the drained node, so without a disruption budget they would be evicted together.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn draining_a_node_loses_nothing_and_keeps_an_agent_ready() -> Result<()> {
    repair::in_namespace("drain", |namespace| {
        let agents = all_on_one_node(namespace)?;
        println!("on {DRAINED}: {agents:?}");
        let service = namespace.service_client(ENGINE)?;
        let posting = Posting {
            service: &service,
            path: "/decisions",
            name: "flow",
            clients: 4,
            pace: Duration::from_millis(50),
            retry_timeout: TIMEOUT,
        };
        let (fewest, posted) = posting.during(|tally| {
            tally.wait_more(AGENTS, TIMEOUT)?;
            let fewest = drain_and_watch(namespace)?;
            tally.wait_more(AGENTS, TIMEOUT)?;
            Ok(fewest)
        })?;

        let topic = namespace.log_topic(ENGINE);
        let fold = Fold::of_topic(namespace.cluster(), &topic)?;
        println!("{}; never fewer than {fewest} ready agents", posted.summary(&fold));
        posted.ensure_all_acknowledged()?;
        ensure!(fewest > 0, "all agents were unavailable at once");
        let after = namespace.wait_agents(ENGINE, AGENTS, 2 * TIMEOUT)?;
        let pods = namespace.list_json("pods", &format!("app={ENGINE}"))?;
        ensure!(pods.iter().all(|pod| pod["spec"]["nodeName"] != DRAINED), "a pod is still on {DRAINED}");
        after.iter().try_for_each(|agent| agent.wait_recorded(fold.commands.len(), TIMEOUT).map(drop))?;
        posted.ensure_once(&fold, &after)?;
        namespace.wait_equal_digests(&after, TIMEOUT).map(drop)
    })
}

/// Starts the agents while only one node is schedulable, and returns their names.
fn all_on_one_node(namespace: &Namespace) -> Result<Vec<String>> {
    let others: Vec<String> =
        (1..=NODES).map(|node| format!("node{node}")).filter(|node| node != DRAINED).collect();
    namespace.apply(&manifests::replicated_recorder_engine(namespace.cluster(), ENGINE).to_string())?;
    namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
    for node in &others {
        namespace.cluster().kubectl(&["cordon", node])?;
    }
    namespace.apply(&manifests::recorders(ENGINE, AGENTS, &[]).to_string())?;
    let agents = namespace.wait_agents(ENGINE, AGENTS, 2 * TIMEOUT)?;
    for node in &others {
        namespace.cluster().kubectl(&["uncordon", node])?;
    }
    Ok(agents.into_iter().map(|agent| agent.pod).collect())
}

/// Drains the node and returns the lowest number of ready agents observed.
fn drain_and_watch(namespace: &Namespace) -> Result<usize> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| fewest_ready(namespace, &stop));
        let drained = namespace.cluster().kubectl(&[
            "drain",
            DRAINED,
            "--ignore-daemonsets",
            "--delete-emptydir-data",
            "--timeout=180s",
        ]);
        stop.store(true, Ordering::SeqCst);
        let fewest = join(watch)?;
        println!("{}", drained.with_context(|| format!("drain {DRAINED}"))?.trim());
        fewest
    })
}

fn fewest_ready(namespace: &Namespace, stop: &AtomicBool) -> Result<usize> {
    let mut fewest = usize::MAX;
    while !stop.load(Ordering::SeqCst) {
        let pods = namespace.list_json("pods", &format!("app={ENGINE}"))?;
        fewest = fewest.min(pods.iter().filter(|pod| is_serving(pod)).count());
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(fewest)
}
