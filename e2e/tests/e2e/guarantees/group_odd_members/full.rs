//! When the disk of a single-member group fills up, the group first warns, then rejects proposals, and
//! accepts them again once space is freed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::Agent;
use decree_wire::heartbeat::reason;
use decree_wire::pod::CONTAINER;

const TIMEOUT: Duration = Duration::from_secs(180);
/// Initial free space.
const FREE_KIB: u64 = 64 << 10;
/// Divisors of the disk size that give the space left free. A small disk is nearly full at a quarter, and an
/// eighth is reserved.
const NEARLY_FULL: u64 = 5;
const FULL: u64 = 16;

/// Fills the disk of the engine's only agent, then frees it.
pub(super) fn ensure_rejects_while_disk_is_full(namespace: &Namespace, engine: &str) -> Result<()> {
    namespace.wait_agents(engine, 1, TIMEOUT)?;
    let pod = namespace.agent_pods(engine)?.pop().context("find the only member")?;
    let disk = namespace.cluster().small_disk(&pod, CONTAINER, FREE_KIB)?;
    // Swapping the disk killed the sidecar.
    namespace.wait_restarted(&pod, CONTAINER, TIMEOUT)?;
    namespace.wait_agents(engine, 1, TIMEOUT)?;
    let member = Agent::of_pod(&pod)?;

    disk.fill_leaving(NEARLY_FULL)?;
    namespace.wait_group_condition(engine, reason::VOLUME_NEARLY_FULL, TIMEOUT)?;
    ensure_accepted(&member, "nearly-full")?;
    disk.fill_leaving(FULL)?;
    namespace.wait_group_condition(engine, reason::VOLUME_FULL, TIMEOUT)?;
    let refused = member.replicated().send(&Request::post_token("/increment", "full"))?;
    ensure!(refused.status == 503 && refused.body.contains("MiB left"), "{refused:?}");
    disk.free()?;
    ensure_accepted(&member, "full")
}

fn ensure_accepted(member: &Agent, token: &str) -> Result<()> {
    member.replicated().send_acknowledged(&Request::post_token("/increment", token), TIMEOUT)?;
    Ok(())
}
