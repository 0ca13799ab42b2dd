//! Skipping commands. An agent does not apply a held command, and every agent passes over a skipped one.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::proposal::{self, DEFAULT_WAIT, Proposer, Wait};
use decree_sidecar::replica::{Progress, Resolution};
use decree_sidecar::telemetry::metrics::Metrics;
use decree_wire::control::Control;
use decree_wire::document::skips::{Place, Skips, Withheld};
use decree_wire::heartbeat::{self, CallsFor, State};
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::{Dedup, Settings};
use tokio_util::sync::CancellationToken;

use crate::support::agent::{SUPPORTED_VERSION, World, command, settings};
use crate::support::settings::engine;

fn place(position: Position) -> Place {
    Place { log: Incarnation("memory-1".into()), position }
}

fn withheld(position: Position, request: i64) -> Skips {
    let withheld = Withheld { place: place(position), asked: request, released: false, of_itself: false };
    Skips { withheld: Some(withheld), ..Skips::default() }
}

fn skipped(position: Position) -> Skips {
    Skips { skipped: vec![place(position)], ..Skips::default() }
}

fn reports_hold(progress: &Progress, position: Position, request: i64, applied: bool) -> bool {
    progress.withheld == Some(heartbeat::Withheld { position, asked: request, applied })
}

fn is_running(progress: &Progress) -> bool {
    progress.state == State::Running && progress.caught_up()
}

fn refusals() -> impl Iterator<Item = ScriptedResponse> {
    (0..3).map(|_| ScriptedResponse::Answer(500, ""))
}

#[tokio::test(start_paused = true)]
async fn a_held_command_is_not_applied_until_the_hold_is_released() {
    let world = World::new().await;
    world.app.then(refusals());
    let agent = world.start();
    let poison = world.command("a", "1").await;
    let poisoned = agent.until(|p| p.state == State::Halted).await;
    assert_eq!((poisoned.poisoned, poisoned.withheld), (Some(poison), None));
    world.skips.send_replace(withheld(poison, 1));
    agent.until(|p| reports_hold(p, poison, 1, false)).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(world.app.positions(), [1, 1, 1], "a held command is not retried");

    agent.kill().await;
    let agent = world.start();
    agent.until(|p| reports_hold(p, poison, 1, false)).await;
    // An agent that never attempted the command also stops before it.
    let folder = tempfile::tempdir().unwrap();
    let other = world.start_as(false, folder.path());
    assert_eq!(other.halted().await.reason, "Withheld");
    world.skips.send_replace(withheld(poison, 2));
    other.until(|p| reports_hold(p, poison, 2, false)).await;
    assert_eq!(world.app.positions(), [1, 1, 1]);

    world.skips.send_replace(Skips::default());
    for agent in [agent, other] {
        let progress = agent.until(is_running).await;
        assert_eq!((progress.position, progress.trouble, progress.poisoned), (Some(poison), None, None));
        agent.until(|p| p.withheld.is_none()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_halted_at_a_poison_command_notices_a_replaced_log() {
    let world = World::new().await;
    world.app.then(refusals());
    let agent = world.start();
    world.command("a", "1").await;
    assert_eq!(agent.halted().await.reason, "Poisoned");
    world.log.recreate();
    world.expected.send_replace(Some(Incarnation("memory-2".into())));
    let is_replaced =
        |p: &Progress| p.trouble.as_ref().is_some_and(|trouble| trouble.reason == "LogReplaced");
    assert_eq!(agent.until(is_replaced).await.state, State::Halted);
}

#[tokio::test(start_paused = true)]
async fn a_skipped_command_is_not_delivered_and_its_proposer_gets_an_error() {
    let world = World::new().await;
    world.app.then(refusals());
    let agent = world.start();
    let poison = world.command("a", "1").await;
    let later = world.command("b", "2").await;
    agent.halted().await;
    let another = Place { log: Incarnation("memory-0".into()), position: poison };
    world.skips.send_replace(Skips { skipped: vec![another], ..Skips::default() });
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(agent.halted().await.reason, "Poisoned", "the skip is for another log");

    world.skips.send_replace(skipped(poison));
    let first = agent.until(|p| is_running(p) && p.position == Some(later)).await;
    assert_eq!((first.poisoned, first.trouble, first.counts.void), (None, None, 1));
    assert_eq!(world.app.positions(), [1, 1, 1, 2]);
    let repeat = world.command("a", "1").await;
    agent.at(repeat).await;
    agent.stop().await;

    let agent = world.start();
    for position in [poison, repeat] {
        assert_eq!(agent.handle.resolved(position).await.unwrap(), Resolution::Skipped { of: poison });
    }
    let log = Arc::new(world.log.clone());
    let cancel_waits = CancellationToken::new();
    let proposer = Proposer::new(
        engine(),
        SUPPORTED_VERSION,
        log,
        agent.handle.clone(),
        Metrics::default(),
        cancel_waits,
    );
    let resolution = proposer.propose(command("a", "1"), Wait::Applied(DEFAULT_WAIT)).await;
    assert!(matches!(resolution, Err(proposal::Error::Skipped { of, .. }) if of == poison), "{resolution:?}");
    drop(proposer);
    world.skips.send_replace(Skips { skipped: vec![place(poison)], ..withheld(poison, 7) });
    agent.until(|p| reports_hold(p, poison, 7, false)).await;

    let folder = tempfile::tempdir().unwrap();
    let other = world.start_as(false, folder.path());
    let digest = agent.until(|p| p.digest.is_some()).await.digest;
    assert_eq!(other.at(repeat).await.digest, digest);
    assert_eq!(world.app.positions(), [1, 1, 1, 2, 2], "no other agent delivers the skipped command");
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_applied_a_command_reports_it_and_rebuilds_if_it_is_skipped() {
    let world = World::new().await;
    let agent = world.start();
    let first = world.command("a", "1").await;
    let last = world.command("b", "2").await;
    agent.at(last).await;
    world.skips.send_replace(withheld(first, 1));
    agent.until(|p| reports_hold(p, first, 1, true)).await;
    world.skips.send_replace(skipped(first));
    let progress = agent.until(|p| p.calls_for.is_some()).await;
    assert_eq!(progress.calls_for, Some(CallsFor::ContainerRestart));
    assert!(progress.trouble.unwrap().message.contains("the command at position 1 was skipped"));
    world.restart_application(2);
    let progress = agent.until(|p| p.tally.rebuilds == 1 && is_running(p)).await;
    assert_eq!((world.app.current_positions(), progress.suspicion), (vec![last.0], None));
    assert_eq!(agent.handle.resolved(first).await.unwrap(), Resolution::Skipped { of: first });
}

#[tokio::test(start_paused = true)]
async fn an_applied_command_is_reported_even_after_its_outcome_is_evicted() {
    let world = World::empty();
    let dedup = Dedup { outcomes: 1, ..settings().dedup };
    world.control(Control::Settings(Settings { dedup, ..settings() })).await;
    let folder = tempfile::tempdir().unwrap();
    let applying = world.start();
    let voiding = world.start_as(true, folder.path());
    let first = world.command("a", "1").await;
    world.command("b", "2").await;
    let last = world.command("c", "3").await;
    applying.at(last).await;
    voiding.at(last).await;
    world.skips.send_replace(withheld(first, 1));
    applying.until(|p| reports_hold(p, first, 1, true)).await;
    voiding.until(|p| reports_hold(p, first, 1, false)).await; // the command is void for this agent
    world.skips.send_replace(skipped(first));
    applying.until(|p| p.calls_for.is_some()).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(voiding.handle.progress().borrow().calls_for, None);
}

#[tokio::test(start_paused = true)]
async fn a_hold_is_not_reported_while_its_command_is_being_delivered() {
    let world = World::new().await;
    world.app.then([ScriptedResponse::Hang]);
    let agent = world.start();
    let slow = world.command("a", "1").await;
    let next = world.command("b", "2").await;
    world.until_first_delivery().await;
    world.skips.send_replace(withheld(slow, 1));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(agent.handle.progress().borrow().withheld, None);
    world.skips.send_replace(withheld(next, 2));
    agent.until(|p| reports_hold(p, next, 2, false)).await;
    world.skips.send_replace(withheld(slow, 3));
    world.app.release();
    agent.until(|p| reports_hold(p, slow, 3, true)).await;
    agent.until(|p| p.position == Some(next)).await;
}
