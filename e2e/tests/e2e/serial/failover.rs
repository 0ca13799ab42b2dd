//! A group fails over when the leader's sidecar is killed or its node is partitioned, and no
//! command fails permanently. The `failover` benchmark measures how long it takes.

use std::time::Duration;

use anyhow::Result;
use decree_e2e::faults::failover::FailoverFault;
use decree_e2e::fixtures::manifests;

use super::repair;

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const GROUP_TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn another_pod_takes_over_when_the_leader_fails() -> Result<()> {
    repair::in_namespace("failover", |namespace| {
        namespace.apply_counter_group(ENGINE, AGENTS, &manifests::counters(ENGINE, AGENTS))?;
        for fault in [
            FailoverFault::Killed,
            FailoverFault::Disconnected,
            FailoverFault::Killed,
            FailoverFault::Disconnected,
        ] {
            namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
            let failover = namespace.fail_over(ENGINE, fault)?;
            println!(
                "{fault:?}: {} was the leader, the next response came after {:?}",
                failover.pod, failover.took
            );
        }
        namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, GROUP_TIMEOUT)?;
        namespace.wait_equal_digests(&agents, GROUP_TIMEOUT).map(drop)
    })
}
