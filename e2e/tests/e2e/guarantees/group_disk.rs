//! When the leader's disk stalls, as cloud disks do, the other members continue and nothing is lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::history::{Change, ClientResult, History};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_wire::pod::CONTAINER;

use super::group::{ENGINE, VOTERS, WHOLE, judge, leader, posts, start};

/// Time allowed for a healthy member to respond, including an election. The stall lasts longer.
const ANSWERED: Duration = Duration::from_secs(60);
/// Timeout per attempt, because a request may be forwarded to the stalled leader.
const ATTEMPT: Duration = Duration::from_secs(5);
const POSTS: usize = 20;
/// Interval between posts during the stall, which add up to ten election timeouts.
const PACE: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_leader_whose_disk_stands_still_keeps_nobody_waiting() -> Result<()> {
    TestCluster::of_test()?.in_namespace("disk", |namespace| {
        let service = start(namespace)?;
        let mut disks = Vec::new();
        for pod in namespace.agent_pods(ENGINE)? {
            disks.push((Agent::of_pod(&pod)?.pod, namespace.cluster().own_disk(&pod, CONTAINER)?));
            // Swapping the disk killed the sidecar.
            namespace.wait_restarted(&pod, CONTAINER, WHOLE)?;
            namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
        }
        let mut history = posts(&service, "before", POSTS);
        let mut others = namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
        let leads = leader(namespace)?;
        let before = leads.status()?["group"]["member"].take();
        let (_, disk) = disks.iter().find(|(pod, _)| *pod == leads.pod).context("find the leader's disk")?;
        let stands = disk.stand_still()?;
        others.retain(|agent| agent.pod != leads.pod);
        history.append(posts_at(&others)?);
        // A leader that cannot persist entries cannot commit them, so another member must lead by now.
        others.iter().try_for_each(|agent| agent.read_after_barrier("/count").map(drop))?;
        let now = others[0].status()?["group"]["leader"].take();
        println!("the leader was {before} before the disk froze, and is {now} now");
        ensure!(now.is_u64() && now != before, "{} is still the leader", leads.pod);
        drop(stands);
        history.append(posts(&service, "after", POSTS));
        ensure!(
            history.count(ClientResult::Acknowledged) == 3 * POSTS,
            "some posts were not acknowledged: {history:?}"
        );
        judge(namespace, &namespace.wait_agents(ENGINE, VOTERS, WHOLE)?, &history)
    })
}

fn posts_at(others: &[Agent]) -> Result<History> {
    let (mut history, mut slowest) = (History::default(), Duration::ZERO);
    for (number, agent) in (0..POSTS).zip(others.iter().cycle()) {
        let (token, begun) = (format!("meanwhile-{number}"), Instant::now());
        let request = Request::post_token("/increment", &token);
        let door = Client::patient(agent.replicated_base(), ATTEMPT);
        let outcome = door.send_until_answered(&request, ANSWERED);
        ensure!(outcome.fate() == ClientResult::Acknowledged, "{token} at {}: {:?}", agent.pod, outcome.last);
        slowest = slowest.max(begun.elapsed());
        history.record(Change::Append { token }, outcome.fate());
        std::thread::sleep(PACE);
    }
    println!("the slowest response from the other members took {slowest:?}");
    Ok(history)
}
