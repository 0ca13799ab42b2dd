//! A damaged journal causes a rebuild, and no command is applied twice.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use decree_sidecar::app::instance::InstanceDetector;
use decree_sidecar::replica::Resolution;
use decree_wire::heartbeat::{CallsFor, State};
use decree_wire::position::Position;

use crate::support::agent::{Agent, World, identity};

/// A byte of the identity in the window's slot for position 1.
const IDENTITY_BYTE: usize = 74 + 40;

fn journal_file(world: &World, name: &str) -> PathBuf {
    world.state().join(format!("journal-{}", world.detector.boot().unwrap())).join(name)
}

fn flip(path: &Path, at: usize) {
    let mut content = fs::read(path).unwrap();
    content[at] ^= 4;
    fs::write(path, content).unwrap();
}

/// A running agent that has applied the command `a` at position 1.
async fn applied_once() -> (World, Agent) {
    let world = World::new().await;
    let agent = world.start();
    agent.at(world.command("a", "1").await).await;
    (world, agent)
}

/// Starts a sidecar, and checks that it answers the `retry` of `a` only after a restart of the application.
async fn check_rebuild(world: &World, retry: Position) {
    let agent = world.start();
    let progress = agent.until(|progress| progress.calls_for == Some(CallsFor::ContainerRestart)).await;
    assert!(progress.unknown.unwrap().message.contains("journal was damaged"));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.app.current_positions(), [1]);

    world.restart_application(2);
    let progress = agent.until(|progress| progress.state == State::Running).await;
    assert_eq!((progress.unknown, progress.trouble, progress.tally.rebuilds), (None, None, 1));
    let resolution = agent.handle.resolved(retry).await.unwrap();
    assert!(matches!(resolution, Resolution::Duplicate { of: Position(1), .. }), "{resolution:?}");
    agent.stop().await;

    world.start().until(|progress| progress.state == State::Running).await;
    assert_eq!(world.app.current_positions(), [1], "the next sidecar trusts the new journal");
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_starts_on_a_damaged_journal_rebuilds_the_application() {
    for (file, at) in [("rows", 100), ("window/0", IDENTITY_BYTE)] {
        let (world, agent) = applied_once().await;
        agent.stop().await;
        flip(&journal_file(&world, file), at);
        check_rebuild(&world, world.command("a", "1").await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_replica_stops_before_a_retry_whose_identity_is_damaged() {
    let (world, agent) = applied_once().await;
    flip(&journal_file(&world, "window/0"), IDENTITY_BYTE);
    let retry = world.command("a", "1").await;
    assert!(agent.failure().await.contains("deduplication window"));
    check_rebuild(&world, retry).await;
}

#[tokio::test(start_paused = true)]
async fn damage_that_only_a_client_has_seen_stops_the_replica_too() {
    let (world, agent) = applied_once().await;
    flip(&journal_file(&world, "window/0"), IDENTITY_BYTE);
    assert!(agent.handle.known(&identity("a")).await.is_err());
    assert!(agent.failure().await.contains("deduplication window"));
    check_rebuild(&world, world.command("a", "1").await).await;
}

#[tokio::test(start_paused = true)]
async fn an_application_with_files_needs_a_new_pod_even_if_it_is_not_listening() {
    let (world, agent) = applied_once().await;
    agent.stop().await;
    flip(&journal_file(&world, "rows"), 100);
    world.detector.stop();
    let agent = world.start_in_pod();
    world.restart_application(2);
    let progress = agent.until(|progress| progress.calls_for == Some(CallsFor::Eviction)).await;
    assert!(progress.unknown.unwrap().message.contains("journal was damaged"));
    assert!(world.app.current_positions().is_empty());
}
