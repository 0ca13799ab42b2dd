//! Repairs the test cluster after a destructive test.

use anyhow::Result;
use decree_e2e::cluster::{BROKERS, NODES};
use decree_e2e::install::{NAMESPACE, RELEASE};
use decree_e2e::{Namespace, TestCluster};

/// Runs a test in its own namespace, and repairs the cluster whether or not the test passes.
pub(crate) fn in_namespace(prefix: &str, test: impl FnOnce(&Namespace) -> Result<()>) -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let _guard = RepairOnPanic(&cluster);
    cluster.in_namespace(prefix, |namespace| {
        let result = test(namespace);
        // Repair first, because deleting the namespace is slow while brokers are down.
        let repaired = repair(&cluster);
        result.and(repaired)
    })
}

/// Repairs the cluster if the test panics.
#[derive(Debug)]
struct RepairOnPanic<'a>(&'a TestCluster);

impl Drop for RepairOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Err(error) = repair(self.0)
        {
            eprintln!("failed to repair the test cluster: {error:#}");
        }
    }
}

fn repair(cluster: &TestCluster) -> Result<()> {
    for broker in 1..=BROKERS {
        cluster.heal_broker(broker)?;
        cluster.restore_broker_port(broker)?;
    }
    cluster.start_brokers()?;
    for node in 1..=NODES {
        cluster.heal_node(node)?;
        cluster.kubectl(&["uncordon", &format!("node{node}")])?;
    }
    let operator = format!("deployment/{RELEASE}");
    cluster.kubectl(&["-n", NAMESPACE, "rollout", "status", &operator, "--timeout=120s"]).map(drop)
}
