//! The invariants to check after fault injection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::checkers::linearizable::counter::Counter;
use decree_e2e::checkers::linearizable::register::Register;
use decree_e2e::checkers::linearizable::{self, Call, register};
use decree_e2e::client::history::{Change, ClientResult, Found, History};
use decree_e2e::fixtures::agents::Agent;

use super::clients::{Heard, Load};
use super::injector::{AGENTS, RECOVERY};
use super::replicated::{Deed, Replicated};

const LIMIT: Duration = Duration::from_secs(60);

/// Fails unless every replica has each acknowledged command once and in the same order, and all responses are
/// linearizable.
pub(crate) fn judge(namespace: &Namespace, load: &Load<'_>, heard: Vec<Heard>) -> Result<()> {
    let name = load.which.name();
    load.which.target().recovered(namespace)?;
    let agents = namespace.wait_agents(name, AGENTS, RECOVERY)?;
    let digest = namespace.wait_equal_digests(&agents, LIMIT)?;
    println!("{name}: {}; digest {digest}", counts(&heard));
    every_write_was_answered(&heard)?;
    let (tokens, kept) = agree(load.which, &agents)?;
    once(&heard, &tokens)?;
    println!("{name}: {} tokens and {} keys, the same in {} pods", tokens.len(), kept.len(), agents.len());
    let now = load.now();
    let checked = match load.which {
        Replicated::Opa => register::ensure(registers(heard, kept, now)),
        Replicated::Counter => linearizable::ensure(counts_of(heard, &tokens, now)?),
    };
    let checked = checked.with_context(|| format!("check the responses of {name}"))?;
    println!("{name}: linearizable, {checked:?}");
    namespace.wait_reported_digests_equal(name, LIMIT)
}

fn is_read(heard: &Heard) -> bool {
    matches!(heard.deed, Deed::Get { .. } | Deed::Count)
}

fn counts(heard: &[Heard]) -> String {
    let (reads, writes): (Vec<&Heard>, Vec<&Heard>) = heard.iter().partition(|each| is_read(each));
    let acknowledged =
        |of: &[&Heard]| of.iter().filter(|each| each.fate == ClientResult::Acknowledged).count();
    let slowest = writes.iter().map(|each| each.ended - each.begun).max().unwrap_or_default();
    format!(
        "{} of {} writes acknowledged, {} sent more than once, the slowest took {:.1} s; {} of {} reads completed",
        acknowledged(&writes),
        writes.len(),
        writes.iter().filter(|each| each.attempts > 1).count(),
        slowest.as_secs_f64(),
        acknowledged(&reads),
        reads.len()
    )
}

fn every_write_was_answered(heard: &[Heard]) -> Result<()> {
    let lost: Vec<_> = heard
        .iter()
        .filter(|each| !is_read(each) && each.fate != ClientResult::Acknowledged)
        .map(|Heard { deed, fate, last, .. }| format!("{deed:?} {fate:?}: {last}"))
        .collect();
    ensure!(lost.is_empty(), "{} writes were rejected or got no response, such as {}", lost.len(), lost[0]);
    ensure!(heard.iter().any(|each| each.fate == ClientResult::Acknowledged), "nothing was written");
    Ok(())
}

/// Checks that all agents have the same state, and returns it.
fn agree(which: Replicated, agents: &[Agent]) -> Result<(Vec<String>, BTreeMap<String, u64>)> {
    let of = |agent: &Agent| Ok((which.tokens(agent)?, which.kept(agent)?));
    let mut all = agents.iter().map(of).collect::<Result<Vec<_>>>()?;
    let (tokens, kept) = all.pop().context("find an agent")?;
    for (agent, (other, others)) in agents.iter().zip(&all) {
        let differs = other.iter().zip(&tokens).position(|(one, other)| one != other);
        let (here, there) = (other.len(), tokens.len());
        ensure!(
            differs.is_none() && here == there,
            "{} has {here} of {there} tokens; the first difference is at {differs:?}",
            agent.pod
        );
        ensure!(*others == kept, "{} has {others:?} instead of {kept:?}", agent.pod);
    }
    Ok((tokens, kept))
}

fn once(heard: &[Heard], tokens: &[String]) -> Result<()> {
    let mut history = History::default();
    for each in heard {
        if let Deed::Append { token } = &each.deed {
            history.record(Change::Append { token: token.clone() }, each.fate);
        }
    }
    let found = Found { tokens: tokens.to_vec(), ..Found::default() };
    let contradictions = history.contradictions(&found);
    ensure!(contradictions.is_empty(), "{}", contradictions.join("\n"));
    Ok(())
}

/// Builds the register history by key. Each key's final value, or its absence, counts as one more read.
fn registers(
    heard: Vec<Heard>,
    mut kept: BTreeMap<String, u64>,
    now: Duration,
) -> Vec<(String, Call<Register>)> {
    let (mut calls, mut keys) = (Vec::new(), BTreeSet::new());
    for each in heard {
        let (answered, begun) = (each.fate == ClientResult::Acknowledged, each.begun);
        let (key, act) = match each.deed {
            Deed::Put { key, value } => (key, Register::Put(value)),
            Deed::Get { key } if answered => (key, Register::Get(each.number)),
            Deed::Get { .. } | Deed::Append { .. } | Deed::Count => continue,
        };
        if keys.insert(key.clone()) {
            let act = Register::Get(kept.remove(&key));
            calls.push((key.clone(), Call { act, begun: now, ended: Some(now) }));
        }
        calls.push((key, Call { act, begun, ended: answered.then_some(each.ended) }));
    }
    let strange = kept
        .into_iter()
        .map(|(key, value)| (key, Call { act: Register::Get(Some(value)), begun: now, ended: Some(now) }));
    calls.extend(strange);
    calls
}

/// Builds the counter's history. A token's final index gives the result of its increment, even if the
/// response was lost.
fn counts_of(
    heard: Vec<Heard>,
    tokens: &[String],
    now: Duration,
) -> Result<Vec<(&'static str, Call<Counter>)>> {
    let places: BTreeMap<&str, u64> =
        (1..).zip(tokens).map(|(place, token)| (token.as_str(), place)).collect();
    let last = Call { act: Counter::Count(tokens.len() as u64), begun: now, ended: Some(now) };
    let mut calls = vec![("count", last)];
    for each in heard {
        let answered = each.fate == ClientResult::Acknowledged;
        let act = match &each.deed {
            Deed::Append { token } => {
                let Some(place) = places.get(token.as_str()) else { continue };
                let said = each.number.unwrap_or(*place);
                ensure!(said == *place, "{token} returned {said}, but is at index {place}");
                Counter::Add(Some(*place))
            }
            Deed::Count if answered => Counter::Count(each.number.context("a count without a number")?),
            Deed::Count | Deed::Put { .. } | Deed::Get { .. } => continue,
        };
        calls.push(("count", Call { act, begun: each.begun, ended: answered.then_some(each.ended) }));
    }
    Ok(calls)
}
