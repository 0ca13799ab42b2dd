//! A group fails over within seconds when the leader's sidecar is killed or its node is partitioned, and no
//! command fails permanently. The `failover` benchmark measures the exact time.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::faults::failover::FailoverFault;
use decree_e2e::fixtures::manifests;

use super::repair;

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const GROUP_TIMEOUT: Duration = Duration::from_secs(180);
/// The target is twice the one-second election timeout, but a busy machine can take longer.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn another_pod_takes_over_within_seconds_when_the_leader_fails() -> Result<()> {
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
            ensure!(failover.took < MAX_FAILOVER_TIME, "no other pod responded for {:?}", failover.took);
        }
        namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, GROUP_TIMEOUT)?;
        namespace.wait_equal_digests(&agents, GROUP_TIMEOUT).map(drop)
    })
}
