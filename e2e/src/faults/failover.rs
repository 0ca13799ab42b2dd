//! Measures failover time: from the loss of a group's leader to the next response through another pod.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use decree_wire::pod::CONTAINER;
use parking_lot::Mutex;
use serde_json::Value;

use crate::client::{Client, Request};
use crate::faults::node_of;
use crate::fixtures::agents::Agent;
use crate::fixtures::namespace::Namespace;
use crate::util::wait;

/// Timeout after which a client retries with the same id.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const PACE: Duration = Duration::from_millis(5);
/// Responses to wait for before and after the fault.
const ANSWERS: usize = 20;
/// Deadline for the other pods to respond again after any fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Slightly more than the kubelet's maximum restart back-off.
const RESTART_TIMEOUT: Duration = Duration::from_secs(330);

/// The fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// The leader's sidecar gets SIGKILL.
    Killed,
    /// The leader's node is disconnected.
    CutOff,
    /// The leader's pod is deleted gracefully and transfers leadership.
    Deleted,
    /// A follower's pod is deleted. This is the baseline without a leadership transfer.
    OtherDeleted,
}

/// The pod that was removed, and the resulting outage.
#[derive(Debug)]
pub struct Gone {
    pub pod: String,
    /// For a kill or disconnect, the time until a command sent after the fault completes. For a deletion, the
    /// longest gap between two responses.
    pub took: Duration,
}

/// Timings of completed commands.
type Answers = Mutex<Vec<Answer>>;

#[derive(Debug, Clone, Copy)]
struct Answer {
    begun: Instant,
    ended: Instant,
}

impl Namespace {
    /// Injects a fault into the group of a counter engine and waits until the other pods respond. Fails if
    /// any command fails permanently. Before returning, reconnects the node or waits for the killed sidecar
    /// to restart.
    pub fn fail_over(&self, engine: &str, how: How) -> Result<Gone> {
        let mut going = wait::until("a leader", RECOVERY_TIMEOUT, || self.leading_pod(engine).map(Some))?;
        if how == How::OtherDeleted {
            let leader = node_of(&going)?;
            let mut pods = self.agent_pods(engine)?;
            pods.retain(|pod| node_of(pod).is_ok_and(|node| node != leader));
            going = pods.pop().context("find an agent on another node than the leader's")?;
        }
        let pod = Agent::of_pod(&going)?.pod;
        let others = self.elsewhere(engine, &going)?;
        let (over, answers) = (AtomicBool::new(false), Answers::default());
        let (took, clients) = std::thread::scope(|scope| {
            let clients: Vec<_> =
                others.iter().map(|other| scope.spawn(|| ask(other, &over, &answers))).collect();
            let took = self.inject_fault(engine, &going, how, &answers);
            over.store(true, Ordering::SeqCst);
            let clients: Result<Vec<()>> = clients
                .into_iter()
                .map(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
                .collect();
            (took, clients)
        });
        let gone = Gone { took: took?, pod };
        clients?;
        if how == How::Killed {
            self.wait_restarted(&going, CONTAINER, RESTART_TIMEOUT)?;
        }
        Ok(gone)
    }

    /// Agents on other nodes than `going`.
    fn elsewhere(&self, engine: &str, going: &Value) -> Result<Vec<Agent>> {
        let node = node_of(going)?;
        let mut others = self.agent_pods(engine)?;
        others.retain(|pod| node_of(pod).is_ok_and(|other| other != node));
        let others = others.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        ensure!(!others.is_empty(), "all agents of {engine} are on node{node}");
        Ok(others)
    }

    fn inject_fault(&self, engine: &str, going: &Value, how: How, answers: &Answers) -> Result<Duration> {
        wait_answers(answers, Instant::now())?;
        let cluster = self.cluster();
        match how {
            How::Killed => {
                let process = cluster.container_process(going, CONTAINER)?;
                let at = Instant::now();
                process.kill()?;
                wait_answers(answers, at)?;
                first_since(answers, at)
            }
            How::CutOff => {
                let (node, at) = (node_of(going)?, Instant::now());
                cluster.cut_node(node)?;
                let answered = wait_answers(answers, at);
                cluster.heal_node(node)?;
                answered?;
                first_since(answers, at)
            }
            How::Deleted => self.deleted(going, answers, |pod| {
                let now = Agent::of_pod(&self.leading_pod(engine)?)?.pod;
                ensure!(now != pod, "{now} is still the leader");
                Ok(Some(()))
            }),
            How::OtherDeleted => self.deleted(going, answers, |pod| {
                let pods = self.agent_pods(engine)?;
                ensure!(!pods.iter().any(|other| other["metadata"]["name"] == pod), "{pod} still exists");
                Ok(Some(()))
            }),
        }
    }

    /// Deletes a pod and returns the longest gap between responses until `over` succeeds.
    fn deleted(
        &self,
        pod: &Value,
        answers: &Answers,
        over: impl Fn(&str) -> Result<Option<()>>,
    ) -> Result<Duration> {
        let (name, at) = (Agent::of_pod(pod)?.pod, Instant::now());
        self.kubectl(&["delete", "pod", &name, "--wait=false"])?;
        wait::until("the pod deletion to take effect", RECOVERY_TIMEOUT, || over(&name))?;
        wait_answers(answers, Instant::now())?;
        longest_pause(answers, at)
    }
}

/// Sends commands sequentially, retrying each until it completes.
fn ask(agent: &Agent, over: &AtomicBool, answers: &Answers) -> Result<()> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let client = Client::patient(agent.replicated_base(), ATTEMPT_TIMEOUT);
    while !over.load(Ordering::SeqCst) {
        let token = format!("probe-{}", IDS.fetch_add(1, Ordering::SeqCst));
        let request = Request::post_token("/increment", &token);
        let begun = Instant::now();
        let reply = client.send_until_answered(&request, RECOVERY_TIMEOUT).last;
        let reply = reply.with_context(|| format!("propose through {}", agent.pod))?;
        ensure!(reply.status == 200, "{} returned {reply:?}", agent.pod);
        let answer = Answer { begun, ended: Instant::now() };
        answers.lock().push(answer);
        std::thread::sleep(PACE);
    }
    Ok(())
}

fn since(answers: &Answers, at: Instant) -> Vec<Answer> {
    let all = answers.lock();
    all.iter().filter(|answer| answer.begun >= at).copied().collect()
}

fn wait_answers(answers: &Answers, at: Instant) -> Result<()> {
    wait::until(format!("{ANSWERS} responses through other pods"), RECOVERY_TIMEOUT, || {
        let there = since(answers, at).len();
        ensure!(there >= ANSWERS, "received {there}");
        Ok(Some(()))
    })
}

fn first_since(answers: &Answers, at: Instant) -> Result<Duration> {
    let first = since(answers, at).iter().map(|answer| answer.ended).min();
    first.map(|first| first - at).context("find a response")
}

/// The longest interval in which no client received a response.
fn longest_pause(answers: &Answers, at: Instant) -> Result<Duration> {
    let mut ends: Vec<Instant> = since(answers, at).iter().map(|answer| answer.ended).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().context("find two responses")
}
