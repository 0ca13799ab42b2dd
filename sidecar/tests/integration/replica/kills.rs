//! Kills the sidecar and the application at random. The counter must always end up equal to a fold over the
//! log.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::control::{Barrier, Control};
use decree_wire::document::batch::BatchLimits;
use decree_wire::heartbeat::{CallsFor, Digest, State};
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, Settings};

use super::counter::{Counter, Rng};
use crate::support::agent::{Agent, World, command, settings};
use crate::support::settings::class_settings;
use crate::wait::Deadline;

const COMMANDS: u64 = 150;
const SEEDS: u64 = 12;

/// Builds a log of commands, duplicates and control entries. Also returns the positions that should be
/// counted.
async fn log(rng: &mut Rng) -> (MemoryLog, Vec<u64>) {
    let log = MemoryLog::new();
    let class = ClassSettings { max_attempts: 1_000, ..class_settings() };
    let settings = Settings { classes: [("opa".into(), class)].into(), ..settings() };
    log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    let mut counted = vec![];
    let mut ids = 0;
    while counted.len() < COMMANDS as usize {
        let entry = match rng.below(10) {
            0 => NewEntry::Control(Control::Barrier(Barrier { agent: "a".into() })),
            1 if ids > 0 => NewEntry::Command(command(&rng.below(ids).to_string(), "x")),
            _ => {
                ids += 1;
                NewEntry::Command(command(&(ids - 1).to_string(), "x"))
            }
        };
        let fresh = matches!(&entry, NewEntry::Command(c) if c.id == Some((ids - 1).to_string()));
        let position = log.append(&entry).await.unwrap();
        if fresh && counted.len() < ids as usize {
            counted.push(position.0);
        }
    }
    (log, counted)
}

/// Simulates the kubelet: restarts the container if it exited or fails its liveness probe.
async fn kubelet(agent: &Agent, counter: &Counter) {
    let calls_for = agent.handle.progress().borrow().calls_for;
    if !counter.alive() || calls_for == Some(CallsFor::ContainerRestart) {
        counter.crash();
        tokio::time::sleep(Duration::from_millis(20)).await;
        counter.start();
    }
}

async fn digest_without_faults(world: &World, last: Position) -> Digest {
    let folder = tempfile::tempdir().unwrap();
    let counter = Arc::new(Counter::new(0));
    let agent = world.start_with_app(&counter, folder.path());
    agent.at(last).await.digest.unwrap()
}

#[tokio::test(start_paused = true)]
async fn after_random_kills_the_count_equals_a_fold_over_the_log() {
    survives_kills(None).await;
}

#[tokio::test(start_paused = true)]
async fn batches_give_the_same_count_and_digest_as_single_deliveries() {
    survives_kills(Some(BatchLimits { max_commands: 40, ..BatchLimits::default() })).await;
}

async fn survives_kills(batch: Option<BatchLimits>) {
    let mut sum = [0; 3];
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let (log, counted) = log(&mut rng).await;
        let last = Position(log.head().await.unwrap().0 - 1);
        let mut world = World::with(log);
        let expected = digest_without_faults(&world, last).await;
        world.batch = batch;

        let counter = Arc::new(Counter::new(seed));
        counter.set_fault_rate(seed % 4);
        let folder = tempfile::tempdir().unwrap();
        let mut agent = world.start_with_app(&counter, folder.path());
        for _ in 0..30 {
            // The sidecar observes a new instance for half a second before delivering to it.
            let wait = if rng.below(4) == 0 { 100 } else { 500 + rng.below(700) };
            tokio::time::sleep(Duration::from_millis(wait)).await;
            match rng.below(4) {
                0 => {
                    agent.kill().await;
                    agent = world.start_with_app(&counter, folder.path());
                }
                1 => counter.crash(),
                _ => {}
            }
            kubelet(&agent, &counter).await;
        }
        counter.set_fault_rate(0);
        let done = |agent: &Agent| {
            let progress = agent.handle.progress();
            let caught_up = matches!(&*progress.borrow(), p if p.state == State::Running && p.caught_up() && p.digest.is_some());
            caught_up && agent.handle.application_known().is_ok()
        };
        let deadline = Deadline::after(Duration::from_secs(350)).with_interval(Duration::from_millis(50));
        while !done(&agent) {
            kubelet(&agent, &counter).await;
            let progress = agent.handle.progress().borrow().clone();
            deadline.tick(&format!("seed {seed}: {progress:?}")).await;
        }
        let progress = agent.handle.progress().borrow().clone();
        assert_eq!(counter.received(), counted, "seed {seed}");
        assert_eq!((progress.digest.as_ref(), progress.suspicion), (Some(&expected), None), "seed {seed}");
        for (sum, more) in sum.iter_mut().zip([progress.tally.doubts, progress.tally.rebuilds, 1]) {
            *sum += more;
        }
        agent.stop().await;
        let has_batches = world.batches.lock().received.iter().any(|batch| batch.len() > 1);
        assert_eq!(has_batches, batch.is_some(), "seed {seed}");
    }
    let [doubts, rebuilds, seeds] = sum;
    println!("{doubts} deliveries in doubt and {rebuilds} rebuilds in {seeds} seeds");
    assert!(doubts > seeds && rebuilds > seeds, "too few faults were injected: {doubts}, {rebuilds}");
}
