//! A group fails over within seconds when the leader's sidecar is killed or its node is partitioned, and no
//! command fails permanently. The `failover` benchmark measures the exact time.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::faults::failover::How;
use decree_e2e::fixtures::manifests;

use super::repair;

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const WHOLE: Duration = Duration::from_secs(180);
/// The target is twice the one-second election timeout, but a busy machine can take longer.
const GENEROUS: Duration = Duration::from_secs(15);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn another_pod_leads_within_seconds() -> Result<()> {
    repair::in_namespace("failover", |namespace| {
        namespace.apply_counter_group(ENGINE, AGENTS, &manifests::counters(ENGINE, AGENTS))?;
        for how in [How::Killed, How::CutOff, How::Killed, How::CutOff] {
            namespace.wait_group(ENGINE, AGENTS, AGENTS, WHOLE)?;
            let gone = namespace.fail_over(ENGINE, how)?;
            println!("{how:?}: {} was the leader, the next response came after {:?}", gone.pod, gone.took);
            ensure!(gone.took < GENEROUS, "no other pod responded for {:?}", gone.took);
        }
        namespace.wait_group(ENGINE, AGENTS, AGENTS, WHOLE)?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, WHOLE)?;
        namespace.wait_equal_digests(&agents, WHOLE).map(drop)
    })
}
