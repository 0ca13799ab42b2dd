//! How long a group orders nothing when its leader goes: until the next answer through another pod.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use decree_wire::pod::CONTAINER;
use serde_json::Value;

use crate::client::{Client, Request};
use crate::faults::node_of;
use crate::fixtures::agents::Agent;
use crate::fixtures::namespace::Namespace;
use crate::util::wait;

/// A client that is not answered within this asks again under the same id.
const ATTEMPT: Duration = Duration::from_secs(1);
const PACE: Duration = Duration::from_millis(5);
/// So many answers come before anything is done, and after it.
const ANSWERS: usize = 20;
/// Whatever was done, others answer again within this.
const LIMIT: Duration = Duration::from_secs(60);
/// A kubelet's longest back-off, and a moment more.
const RESTARTED: Duration = Duration::from_secs(330);

/// What is done to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// SIGKILL to its sidecar.
    Killed,
    /// Its node is cut off from everybody.
    CutOff,
    /// Its pod is deleted in Kubernetes' order, and it hands over.
    Deleted,
    /// Nothing: it is another pod that is deleted. What the others feel of that is no hand-over.
    OtherDeleted,
}

/// A leader that went, or whoever went instead.
#[derive(Debug)]
pub struct Gone {
    pub pod: String,
    /// Killed or cut off: from then until the answer to a command that was sent afterwards. Deleted: the longest time between
    /// two answers.
    pub took: Duration,
}

/// What one client was answered, in its order.
type Answers = Mutex<Vec<Answer>>;

#[derive(Debug, Clone, Copy)]
struct Answer {
    begun: Instant,
    ended: Instant,
}

impl Namespace {
    /// Takes away the leader of the group that orders for this engine of counters, and waits until others answer. No command
    /// fails for good meanwhile. A node that was cut off is healed, and a sidecar that was killed has its next life.
    pub fn fail_over(&self, engine: &str, how: How) -> Result<Gone> {
        let mut going = wait::until("a leader", LIMIT, || self.leading_pod(engine).map(Some))?;
        if how == How::OtherDeleted {
            let leader = node_of(&going)?;
            let mut pods = self.agent_pods(engine)?;
            pods.retain(|pod| node_of(pod).is_ok_and(|node| node != leader));
            going = pods.pop().context("find an agent beside the leader's node")?;
        }
        let pod = Agent::of_pod(&going)?.pod;
        let others = self.elsewhere(engine, &going)?;
        let (over, answers) = (AtomicBool::new(false), Answers::default());
        let (took, clients) = std::thread::scope(|scope| {
            let clients: Vec<_> =
                others.iter().map(|other| scope.spawn(|| ask(other, &over, &answers))).collect();
            let took = self.take_away(engine, &going, how, &answers);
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
            self.wait_restarted(&going, CONTAINER, RESTARTED)?;
        }
        Ok(gone)
    }

    /// Agents that are reached when this one's node is not.
    fn elsewhere(&self, engine: &str, going: &Value) -> Result<Vec<Agent>> {
        let node = node_of(going)?;
        let mut others = self.agent_pods(engine)?;
        others.retain(|pod| node_of(pod).is_ok_and(|other| other != node));
        let others = others.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        ensure!(!others.is_empty(), "all agents of {engine} are on node{node}");
        Ok(others)
    }

    fn take_away(&self, engine: &str, going: &Value, how: How, answers: &Answers) -> Result<Duration> {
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
                ensure!(now != pod, "{now} leads still");
                Ok(Some(()))
            }),
            How::OtherDeleted => self.deleted(going, answers, |pod| {
                let pods = self.agent_pods(engine)?;
                ensure!(!pods.iter().any(|other| other["metadata"]["name"] == pod), "{pod} is there still");
                Ok(Some(()))
            }),
        }
    }

    /// The longest pause since a pod is deleted, until what that leads to.
    fn deleted(
        &self,
        pod: &Value,
        answers: &Answers,
        over: impl Fn(&str) -> Result<Option<()>>,
    ) -> Result<Duration> {
        let (name, at) = (Agent::of_pod(pod)?.pod, Instant::now());
        self.kubectl(&["delete", "pod", &name, "--wait=false"])?;
        wait::until("what a deleted pod leads to", LIMIT, || over(&name))?;
        wait_answers(answers, Instant::now())?;
        longest_pause(answers, at)
    }
}

/// Sends one command after the other, each until it is answered.
fn ask(agent: &Agent, over: &AtomicBool, answers: &Answers) -> Result<()> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let door = Client::patient(agent.replicated_base(), ATTEMPT);
    while !over.load(Ordering::SeqCst) {
        let token = format!("probe-{}", IDS.fetch_add(1, Ordering::SeqCst));
        let (method, path, id) = ("POST", "/increment".to_owned(), Some(token.clone()));
        let request = Request { method, path, id, body: token, ..Request::default() };
        let begun = Instant::now();
        let reply = door.send_until_answered(&request, LIMIT).last;
        let reply = reply.with_context(|| format!("propose through {}", agent.pod))?;
        ensure!(reply.status == 200, "{} answered {reply:?}", agent.pod);
        let answer = Answer { begun, ended: Instant::now() };
        answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
        std::thread::sleep(PACE);
    }
    Ok(())
}

fn since(answers: &Answers, at: Instant) -> Vec<Answer> {
    let all = answers.lock().unwrap_or_else(PoisonError::into_inner);
    all.iter().filter(|answer| answer.begun >= at).copied().collect()
}

fn wait_answers(answers: &Answers, at: Instant) -> Result<()> {
    wait::until(format!("{ANSWERS} answers through other pods"), LIMIT, || {
        let there = since(answers, at).len();
        ensure!(there >= ANSWERS, "{there} came");
        Ok(Some(()))
    })
}

fn first_since(answers: &Answers, at: Instant) -> Result<Duration> {
    let first = since(answers, at).iter().map(|answer| answer.ended).min();
    first.map(|first| first - at).context("find an answer")
}

/// What nobody was answered in, whoever asked.
fn longest_pause(answers: &Answers, at: Instant) -> Result<Duration> {
    let mut ends: Vec<Instant> = since(answers, at).iter().map(|answer| answer.ended).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().context("find two answers")
}
