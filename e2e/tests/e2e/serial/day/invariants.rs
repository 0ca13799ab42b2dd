//! What must hold once the clients have stopped. `writes` are always in log order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::util::wait;
use serde_json::Value;

use super::application::Payment;
use super::clients::Write;
use super::engine::{ENGINE, PODS, TIMEOUT};
use super::services::{Services, TOKENS};
use crate::serial::large_state::application::ROWS_PER_MIB;

/// Each of the eight sidecars that stop can have a call under way for each of its 64 commands.
const MAX_REPEATED_CALLS: usize = 8 * 64;
/// Only a sidecar that is killed or cut off breaks its streams.
const MAX_BROKEN_STREAMS: usize = 2 * 64;
const WARNING_TIMEOUT: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn check(
    namespace: &Namespace,
    mebibytes: u64,
    writes: &[Write],
    services: &Services,
) -> Result<()> {
    let agents = namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
    for agent in &agents {
        ensure_applied_once(agent, writes).with_context(|| agent.pod.clone())?;
        let last = agent.read_after_barrier("/last-decision")?;
        ensure!(last == mebibytes * ROWS_PER_MIB, "the large table of {} ends at row {last}", agent.pod);
    }
    ensure_released_and_undone(&agents, writes)?;
    ensure_calls(writes, &services.received.calls.lock())?;
    ensure_streams(writes)?;
    ensure_events(writes, services)?;
    namespace.wait_equal_digests(&agents, TIMEOUT)?;

    // The snapshot compares all rows. It comes after the first check, because it could clear a warning.
    let cli = Cli::new(namespace)?;
    ensure_no_warning(&cli, &agents)?;
    cli.script(&format!("decree snapshot {ENGINE} -n shop"))?;
    ensure_equal_files(&agents, writes)?;
    ensure_no_warning(&cli, &agents)
}

fn ensure_applied_once(agent: &Agent, writes: &[Write]) -> Result<()> {
    let rows: Vec<Payment> = serde_json::from_value(agent.read_after_barrier("/payments")?)?;
    let mut by_id = BTreeMap::new();
    for row in &rows {
        ensure!(by_id.insert(&row.id, row).is_none(), "{row:?} was applied twice");
    }
    for Write { payment, .. } in writes {
        let row = by_id.remove(&payment.id);
        ensure!(row == Some(payment), "the client got {payment:?}, but the row is {row:?}");
    }
    ensure!(by_id.is_empty(), "no client got {by_id:?}");
    Ok(())
}

fn ensure_released_and_undone(agents: &[Agent], writes: &[Write]) -> Result<()> {
    let mut releases: Vec<_> = writes.iter().map(|write| write.payment.release).collect();
    let earlier = releases.iter().take_while(|release| **release == 1).count();
    releases.dedup();
    ensure!(releases == [1, 2, 1], "the writes were decided by the releases {releases:?}");

    let references = agents[0].read_after_barrier("/references")?;
    let migrated = items(&references).filter(|reference| reference.is_string()).count();
    ensure!(migrated == earlier, "{migrated} of {earlier} rows were migrated");
    for agent in agents {
        ensure!(agent.read_after_barrier("/references")? == references, "{} migrated on its own", agent.pod);
    }
    Ok(())
}

fn ensure_calls(writes: &[Write], calls: &[String]) -> Result<()> {
    for Write { payment, .. } in writes {
        ensure!(calls.get(payment.score) == Some(&payment.id), "{payment:?} has another payment's score");
    }
    let repeated = calls.len() - writes.len();
    println!("{repeated} model calls were repeated");
    ensure!(repeated <= MAX_REPEATED_CALLS, "{} model calls for {} writes", calls.len(), writes.len());
    Ok(())
}

/// A stream may break, but never skips or repeats a token.
fn ensure_streams(writes: &[Write]) -> Result<()> {
    let mut broken = 0;
    let streamed: Vec<_> = writes.iter().filter(|write| write.is_streamed).collect();
    for Write { payment, .. } in &streamed {
        ensure!(
            TOKENS.get(..payment.tokens.len()).is_some_and(|start| payment.tokens == start),
            "{payment:?}"
        );
        broken += usize::from(payment.tokens.len() < TOKENS.len());
    }
    println!("{broken} of {} streams broke", streamed.len());
    ensure!(broken <= MAX_BROKEN_STREAMS && broken < streamed.len(), "{broken} streams broke");
    Ok(())
}

/// A webhook that drops repeats by their key must be left with each write's event, in log order.
fn ensure_events(writes: &[Write], services: &Services) -> Result<()> {
    let (events, requests) = wait::until("every event", TIMEOUT, || {
        let mut events = services.received.events.lock().clone();
        let requests = events.len();
        let mut seen = BTreeSet::new();
        events.retain(|event| seen.insert(event.clone()));
        ensure!(events.len() >= writes.len(), "{} of {} have arrived", events.len(), writes.len());
        Ok(Some((events, requests)))
    })?;
    println!("{} events were repeated", requests - events.len());
    let mut keys = BTreeSet::new();
    for ((key, body), write) in events.iter().zip(writes) {
        ensure!(keys.insert(key), "two events have the key {key}");
        ensure!(Payment::of_response(body)? == write.payment, "the event for {write:?} is {body}");
    }
    ensure!(events.len() == writes.len(), "{} events for {} writes", events.len(), writes.len());
    Ok(())
}

fn ensure_equal_files(agents: &[Agent], writes: &[Write]) -> Result<()> {
    let last = writes.last().context("find a write")?.position;
    let mut hashes = BTreeSet::new();
    for agent in agents {
        hashes.insert(wait::until(
            format!("{} to check its state after {last}", agent.pod),
            TIMEOUT,
            || {
                let check = agent.replica()?["stateCheck"].take();
                ensure!(check["position"].as_u64() >= Some(last), "{check}");
                Ok(check["hash"].as_str().map(str::to_owned))
            },
        )?);
    }
    ensure!(hashes.len() == 1, "the files differ: {hashes:?}");
    Ok(())
}

fn ensure_no_warning(cli: &Cli<'_>, agents: &[Agent]) -> Result<()> {
    wait::until_every(CHECK_INTERVAL, "every warning to clear", WARNING_TIMEOUT, || {
        for agent in agents {
            let troubles = agent.status()?["troubles"].take();
            ensure!(items(&troubles).next().is_none(), "{}: {troubles}", agent.pod);
        }
        let output = cli.command(&["check", "-o", "json"]).output()?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let findings = items(&report["sections"]).flat_map(|section| items(&section["findings"]));
        // This advice is right: by default, commands wait while the large file is copied.
        let findings = findings.filter(|finding| finding["reason"] != "SnapshotPauseLong");
        let levels: BTreeSet<_> = findings.filter_map(|finding| finding["level"].as_str()).collect();
        ensure!(output.status.success() && levels == BTreeSet::from(["ok"]), "{report}");
        Ok(Some(()))
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
