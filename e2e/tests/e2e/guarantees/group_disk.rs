//! When the leader's disk stalls, as cloud disks do, the other members continue and nothing is lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::history::{Change, ClientResult, History};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_wire::pod::CONTAINER;

use super::group::{ENGINE, GROUP_TIMEOUT, VOTERS, leader, posts, start, verify};

/// Time allowed for a healthy member to respond, including an election. The stall lasts longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout per attempt, because a request may be forwarded to the stalled leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const POSTS: usize = 20;
/// Interval between posts during the stall, which add up to ten election timeouts.
const PACE: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn another_member_takes_over_when_the_leaders_disk_stalls() -> Result<()> {
    TestCluster::of_test()?.in_namespace("disk", |namespace| {
        let service = start(namespace)?;
        let mut disks = Vec::new();
        for pod in namespace.agent_pods(ENGINE)? {
            disks.push((Agent::of_pod(&pod)?.pod, namespace.cluster().freezable_disk(&pod, CONTAINER)?));
            // Swapping the disk killed the sidecar.
            namespace.wait_restarted(&pod, CONTAINER, GROUP_TIMEOUT)?;
            namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        }
        let mut history = posts(&service, "before", POSTS);
        let mut others = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        let old_leader = leader(namespace)?;
        let before = old_leader.status()?["group"]["member"].take();
        let (_, disk) =
            disks.iter().find(|(pod, _)| *pod == old_leader.pod).context("find the leader's disk")?;
        let frozen = disk.freeze()?;
        others.retain(|agent| agent.pod != old_leader.pod);
        history.append(posts_at(&others)?);
        // A leader that cannot persist entries cannot commit them, so another member must lead by now.
        others.iter().try_for_each(|agent| agent.read_after_barrier("/count").map(drop))?;
        let now = others[0].status()?["group"]["leader"].take();
        println!("the leader was {before} before the disk froze, and is {now} now");
        ensure!(now.is_u64() && now != before, "{} is still the leader", old_leader.pod);
        drop(frozen);
        history.append(posts(&service, "after", POSTS));
        ensure!(
            history.count(ClientResult::Acknowledged) == 3 * POSTS,
            "some posts were not acknowledged: {history:?}"
        );
        verify(namespace, &namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?, &history)
    })
}

fn posts_at(others: &[Agent]) -> Result<History> {
    let mut history = History::default();
    let mut slowest = Duration::ZERO;
    for (number, agent) in (0..POSTS).zip(others.iter().cycle()) {
        let token = format!("meanwhile-{number}");
        let started = Instant::now();
        let request = Request::post_token("/increment", &token);
        let proxy = Client::with_timeout(agent.replicated_base(), ATTEMPT_TIMEOUT);
        let outcome = proxy.send_with_retries(&request, RESPONSE_TIMEOUT);
        ensure!(
            outcome.result() == ClientResult::Acknowledged,
            "{token} at {}: {:?}",
            agent.pod,
            outcome.last
        );
        slowest = slowest.max(started.elapsed());
        history.record(Change::Append { token }, outcome.result());
        std::thread::sleep(PACE);
    }
    println!("the slowest response from the other members took {slowest:?}");
    Ok(history)
}
