//! The invariants to check after fault injection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::checkers::linearizable::counter::Counter;
use decree_e2e::checkers::linearizable::register::Register;
use decree_e2e::checkers::linearizable::{self, Call, register};
use decree_e2e::client::history::{Change, ClientResult, History, ObservedState};
use decree_e2e::fixtures::agents::Agent;

use super::application::{Application, ClientOperation};
use super::clients::{Load, Observation};
use super::injector::{AGENTS, recovery_timeout};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Fails unless every replica has each acknowledged command once and in the same order, and all responses are
/// linearizable.
pub(crate) fn verify(namespace: &Namespace, load: &Load<'_>, observations: Vec<Observation>) -> Result<()> {
    let name = load.application.name();
    load.application.target().wait_recovered(namespace)?;
    let agents = namespace.wait_agents(name, AGENTS, recovery_timeout())?;
    let digest = namespace.wait_equal_digests(&agents, TIMEOUT)?;
    println!("{name}: {}; digest {digest}", summary(&observations));
    ensure_all_writes_acknowledged(&observations)?;
    let (tokens, values) = agreed_state(load.application, &agents)?;
    ensure_applied_once(&observations, &tokens)?;
    println!("{name}: {} tokens and {} keys, the same in {} pods", tokens.len(), values.len(), agents.len());
    let now = load.now();
    let checked = match load.application {
        Application::Opa | Application::KeyedOpa => {
            register::ensure(register_calls(observations, values, now))
        }
        Application::Counter => linearizable::ensure(counter_calls(observations, &tokens, now)?),
    };
    let checked = checked.with_context(|| format!("check the responses of {name}"))?;
    println!("{name}: linearizable, {checked:?}");
    namespace.wait_reported_digests_equal(name, TIMEOUT)
}

fn is_read(observation: &Observation) -> bool {
    matches!(observation.operation, ClientOperation::Get { .. } | ClientOperation::Count)
}

fn summary(observations: &[Observation]) -> String {
    let (reads, writes): (Vec<&Observation>, Vec<&Observation>) =
        observations.iter().partition(|observation| is_read(observation));
    let acknowledged = |subset: &[&Observation]| {
        subset.iter().filter(|observation| observation.result == ClientResult::Acknowledged).count()
    };
    let slowest =
        writes.iter().map(|observation| observation.ended - observation.started).max().unwrap_or_default();
    format!(
        "{} of {} writes acknowledged, {} sent more than once, the slowest took {:.1} s; {} of {} reads completed",
        acknowledged(&writes),
        writes.len(),
        writes.iter().filter(|observation| observation.attempts > 1).count(),
        slowest.as_secs_f64(),
        acknowledged(&reads),
        reads.len()
    )
}

fn ensure_all_writes_acknowledged(observations: &[Observation]) -> Result<()> {
    let lost: Vec<_> = observations
        .iter()
        .filter(|observation| !is_read(observation) && observation.result != ClientResult::Acknowledged)
        .map(|Observation { operation, result, last, .. }| format!("{operation:?} {result:?}: {last}"))
        .collect();
    ensure!(lost.is_empty(), "{} writes were rejected or got no response, such as {}", lost.len(), lost[0]);
    ensure!(
        observations.iter().any(|observation| observation.result == ClientResult::Acknowledged),
        "nothing was written"
    );
    Ok(())
}

/// Checks that all agents have the same state, and returns it.
fn agreed_state(application: Application, agents: &[Agent]) -> Result<(Vec<String>, BTreeMap<String, u64>)> {
    let state_of = |agent: &Agent| Ok((application.tokens(agent)?, application.values(agent)?));
    let mut all = agents.iter().map(state_of).collect::<Result<Vec<_>>>()?;
    let (tokens, values) = all.pop().context("find an agent")?;
    for (agent, (other, other_values)) in agents.iter().zip(&all) {
        let differs = other.iter().zip(&tokens).position(|(one, other)| one != other);
        let length = other.len();
        let expected_length = tokens.len();
        ensure!(
            differs.is_none() && length == expected_length,
            "{} has {length} of {expected_length} tokens; the first difference is at {differs:?}",
            agent.pod
        );
        ensure!(*other_values == values, "{} has {other_values:?} instead of {values:?}", agent.pod);
    }
    Ok((tokens, values))
}

fn ensure_applied_once(observations: &[Observation], tokens: &[String]) -> Result<()> {
    let mut history = History::default();
    for observation in observations {
        if let ClientOperation::Append { token } = &observation.operation {
            history.record(Change::Append { token: token.clone() }, observation.result);
        }
    }
    let found = ObservedState { tokens: tokens.to_vec(), ..ObservedState::default() };
    let contradictions = history.contradictions(&found);
    ensure!(contradictions.is_empty(), "{}", contradictions.join("\n"));
    Ok(())
}

/// Builds the register history by key. Each key's final value, or its absence, counts as one more read.
fn register_calls(
    observations: Vec<Observation>,
    mut values: BTreeMap<String, u64>,
    now: Duration,
) -> Vec<(String, Call<Register>)> {
    let mut calls = Vec::new();
    let mut keys = BTreeSet::new();
    for observation in observations {
        let is_acknowledged = observation.result == ClientResult::Acknowledged;
        let started = observation.started;
        let (key, operation) = match observation.operation {
            ClientOperation::Put { key, value } => (key, Register::Put(value)),
            ClientOperation::Get { key } if is_acknowledged => (key, Register::Get(observation.number)),
            ClientOperation::Get { .. } | ClientOperation::Append { .. } | ClientOperation::Count => continue,
        };
        if keys.insert(key.clone()) {
            let operation = Register::Get(values.remove(&key));
            calls.push((key.clone(), Call { operation, started: now, ended: Some(now) }));
        }
        calls.push((key, Call { operation, started, ended: is_acknowledged.then_some(observation.ended) }));
    }
    let unexpected = values.into_iter().map(|(key, value)| {
        (key, Call { operation: Register::Get(Some(value)), started: now, ended: Some(now) })
    });
    calls.extend(unexpected);
    calls
}

/// Builds the counter's history. A token's final index gives the result of its increment, even if the
/// response was lost.
fn counter_calls(
    observations: Vec<Observation>,
    tokens: &[String],
    now: Duration,
) -> Result<Vec<(&'static str, Call<Counter>)>> {
    let indexes: BTreeMap<&str, u64> =
        (1..).zip(tokens).map(|(index, token)| (token.as_str(), index)).collect();
    let last = Call { operation: Counter::Count(tokens.len() as u64), started: now, ended: Some(now) };
    let mut calls = vec![("count", last)];
    for observation in observations {
        let is_acknowledged = observation.result == ClientResult::Acknowledged;
        let operation = match &observation.operation {
            ClientOperation::Append { token } => {
                let Some(index) = indexes.get(token.as_str()) else { continue };
                let returned = observation.number.unwrap_or(*index);
                ensure!(returned == *index, "{token} returned {returned}, but is at index {index}");
                Counter::Add(Some(*index))
            }
            ClientOperation::Count if is_acknowledged => {
                Counter::Count(observation.number.context("a count without a number")?)
            }
            ClientOperation::Count | ClientOperation::Put { .. } | ClientOperation::Get { .. } => continue,
        };
        calls.push((
            "count",
            Call {
                operation,
                started: observation.started,
                ended: is_acknowledged.then_some(observation.ended),
            },
        ));
    }
    Ok(calls)
}
