//! Commands are never proposed above the log's version, and an agent halts at a version that it does not
//! support.

use std::sync::Arc;

use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::proposal::{DEFAULT_WAIT, Proposer, Wait};
use decree_sidecar::replica::Resolution;
use decree_sidecar::telemetry::metrics::Metrics;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::heartbeat::State;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio_util::sync::CancellationToken;

use crate::support::agent::{SUPPORTED_VERSION, World, command, settings};
use crate::support::settings::engine;

fn barrier(version: u32) -> Control {
    Control::Settings(Settings { version: Some(version), ..settings() })
}

#[tokio::test(start_paused = true)]
async fn a_proposals_version_is_capped_at_the_logs_version() {
    let world = World::new().await;
    let agent = world.start();
    let log: Arc<dyn Log> = Arc::new(world.log.clone());
    let replica = agent.handle.clone();
    let cancel_waits = CancellationToken::new();
    let proposer =
        Proposer::new(engine(), SUPPORTED_VERSION, log.clone(), replica, Metrics::default(), cancel_waits);
    let proposed = async || {
        let response = proposer.propose(Command::default(), Wait::Applied(DEFAULT_WAIT)).await.unwrap();
        let batch = log.read(response.position).await.unwrap().next(DEFAULT_WAIT).await.unwrap();
        let Body::Command(command) = &batch.entries[0].entry.body else { panic!("{batch:?}") };
        command.version
    };
    assert_eq!(proposed().await, Some(SUPPORTED_VERSION), "the log has no version yet");
    for version in [1, SUPPORTED_VERSION] {
        agent.at(world.control(barrier(version)).await).await;
        assert_eq!(proposed().await, Some(version));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_proposed_before_its_sidecar_saw_the_version_barrier_is_not_void() {
    let world = World::new().await;
    let agent = world.start();
    world.control(barrier(1)).await;
    let proposed = async |id, head| {
        let command = Command { version: Some(SUPPORTED_VERSION), head, ..command(id, "x") };
        let position = world.log.append(&NewEntry::Command(command)).await.unwrap();
        agent.handle.resolved(position).await.unwrap()
    };
    assert!(matches!(proposed("a", Some(Position(1))).await, Resolution::Applied { .. }));
    assert!(matches!(proposed("b", None).await, Resolution::Void(_)), "no sidecar proposed it");
}

#[tokio::test(start_paused = true)]
async fn an_agent_halts_before_a_version_that_it_does_not_support() {
    let world = World::new().await;
    let agent = world.start();
    world.control(barrier(SUPPORTED_VERSION)).await;
    let last = world.command("a", "1").await;
    agent.at(last).await;
    agent.stop().await;
    let agent = world.start();
    let running = agent.until(|progress| progress.state == State::Running).await;
    assert_eq!(running.version, Some(SUPPORTED_VERSION), "the version is persisted");
    world.control(barrier(SUPPORTED_VERSION + 1)).await;
    let later = world.command("b", "2").await;
    let trouble = agent.halted().await;
    assert_eq!(trouble.reason, "VersionBehind");
    assert_eq!(agent.handle.progress().borrow().position, Some(last));
    assert!(matches!(agent.handle.resolved(later).await.unwrap(), Resolution::Halted(_)));
    assert_eq!(world.app.positions(), [last.0]);
}
