//! Batch apply: limits, deduplication, retries, poison commands and skips inside a batch.

use std::time::Duration;

use decree_sidecar::app::scripted::ScriptedResponse::{Answer, Hang, Lost};
use decree_sidecar::replica::{ApplicationHealth, Resolution};
use decree_wire::control::{Barrier, Control};
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::{Place, Skips, Withheld};
use decree_wire::heartbeat::{CallsFor, State};
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::{ClassSettings, Dedup, Settings};

use crate::support::agent::{World, settings};
use crate::support::settings::class_settings;

/// A log with commands at positions 1 to `commands`. The application already has the first, so that the others
/// are read together and go to an instance that is known.
async fn world(mut class: ClassSettings, commands: u64) -> World {
    class.extensions.omit_invalid_attributes = true;
    let mut world = World::empty();
    world.batch = Some(BatchLimits::default());
    world
        .control(Control::Settings(Settings { classes: [("opa".into(), class)].into(), ..settings() }))
        .await;
    world.command("1", "x").await;
    let agent = world.start();
    agent.at(Position(1)).await;
    agent.stop().await;
    received(&world);
    for n in 2..=commands {
        world.command(&n.to_string(), "x").await;
    }
    world
}

fn attempts(max_attempts: u32) -> ClassSettings {
    ClassSettings { max_attempts, ..class_settings() }
}

fn idempotent() -> ClassSettings {
    ClassSettings { idempotent: true, ..class_settings() }
}

/// The batches since the last call.
fn received(world: &World) -> Vec<Vec<u64>> {
    std::mem::take(&mut world.batches.lock().received)
}

fn place(position: u64) -> Place {
    Place { log: Incarnation("memory-1".into()), position: Position(position) }
}

#[tokio::test(start_paused = true)]
async fn a_batch_ends_at_its_limits_and_at_new_settings() {
    let mut world = world(attempts(3), 6).await;
    world.batch = Some(BatchLimits { max_commands: 3, max_bytes: 5 });
    world.command("7", "larger than a batch").await;
    world.command("8", "x").await;
    world.control(Control::Barrier(Barrier { agent: "a".into() })).await;
    world.command("10", "x").await;
    world.control(Control::Settings(settings())).await;
    let last = world.command("12", "x").await;
    world.start().at(last).await;
    assert_eq!(received(&world), [&[2, 3, 4][..], &[5, 6], &[7], &[8, 10], &[12]]);
}

#[tokio::test(start_paused = true)]
async fn duplicates_inside_a_batch_are_detected_within_the_window() {
    let world = world(attempts(3), 1).await;
    let dedup = Dedup { window: 3, ..settings().dedup };
    world.control(Control::Settings(Settings { dedup, ..settings() })).await;
    for (id, payload) in
        [("a", "3"), ("a", "3"), ("a", "other"), ("b", "6"), ("a", "3"), ("a", "3"), ("c", "9")]
    {
        world.command(id, payload).await;
    }
    let agent = world.start();
    let digest = agent.at(Position(9)).await.digest;
    assert_eq!(received(&world), [[3, 6, 8, 9]]);
    let Resolution::Duplicate { of, outcome } = agent.handle.resolved(Position(4)).await.unwrap() else {
        panic!()
    };
    assert_eq!((of, outcome.unwrap().body), (Position(3), "3".into()));
    assert_eq!(agent.handle.resolved(Position(5)).await.unwrap(), Resolution::Reused { of: Position(3) });

    let single = World::with(world.log.clone());
    assert_eq!(single.start().at(Position(9)).await.digest, digest);
    assert_eq!(single.app.positions(), [1, 3, 6, 8, 9]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_command_is_retried_without_those_before_it() {
    let world = world(ClassSettings { final_statuses: vec![507], ..attempts(3) }, 5).await;
    world.app.then([Answer(422, ""), Answer(429, ""), Answer(429, ""), Answer(429, "")]);
    world.app.then([Answer(200, ""), Answer(200, ""), Answer(507, "")]);
    let progress = world.start().at(Position(5)).await;
    assert_eq!(world.app.positions(), [1, 2, 3, 3, 3, 3, 4, 5]);
    assert_eq!(received(&world), [&[2, 3, 4, 5][..], &[3, 4, 5], &[3], &[3], &[4, 5]]);
    assert_eq!((progress.counts.rejected, progress.tally.doubts), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_always_fails_halts_the_agent_at_its_position_and_can_be_skipped() {
    let world = world(attempts(2), 5).await;
    world.app.then([Answer(200, "")].into_iter().chain(vec![Answer(500, ""); 4]));
    let agent = world.start();
    let halted = agent.until(|p| p.state == State::Halted).await;
    assert_eq!((halted.position, halted.poisoned), (Some(Position(2)), Some(Position(3))));
    received(&world);
    world.skips.send_replace(Skips { skipped: vec![place(3)], ..Skips::default() });
    assert_eq!(agent.at(Position(5)).await.tally.rebuilds, 0);
    assert_eq!(received(&world), [[4, 5]]);
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_charged_to_its_command_and_not_to_the_first_in_the_batch() {
    let world = world(attempts(1), 5).await;
    world.app.then([Answer(200, ""), Answer(200, ""), Lost]);
    let agent = world.start();
    assert_eq!(agent.until(|p| p.calls_for.is_some()).await.poisoned, None);
    agent.kill().await;
    world.app.then([Answer(200, "x"), Answer(200, ""), Answer(200, ""), Lost]);
    world.restart_application(2);
    let halted = world.start().until(|p| p.state == State::Halted).await;
    assert_eq!((halted.poisoned, halted.tally.doubts), (Some(Position(4)), 2));
    assert_eq!(received(&world), [&[2, 3, 4, 5][..], &[1], &[2], &[3], &[4]]);
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_is_killed_during_a_batch_rebuilds_the_application() {
    let world = world(attempts(1), 4).await;
    world.app.then([Answer(200, ""), Hang]);
    let agent = world.start();
    agent.until(|p| matches!(p.application, ApplicationHealth::Overdue(_))).await;
    agent.kill().await;
    let agent = world.start();
    agent.until(|p| p.calls_for == Some(CallsFor::ContainerRestart)).await;
    world.restart_application(2);
    agent.at(Position(4)).await;
    assert_eq!(world.app.current_positions(), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn only_some_statuses_show_that_no_command_of_a_batch_was_applied() {
    for (status, is_in_doubt) in [(413, false), (429, false), (503, false), (400, true), (500, true)] {
        let world = world(attempts(3), 3).await;
        world.batches.lock().rejections.push_back(status);
        let progress =
            world.start().until(|p| p.calls_for.is_some() || p.position == Some(Position(3))).await;
        let applied: &[u64] = if is_in_doubt { &[1] } else { &[1, 2, 3] };
        assert_eq!(
            (progress.calls_for.is_some(), &world.app.positions()[..]),
            (is_in_doubt, applied),
            "{status}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_whole_batch_is_never_an_outcome() {
    let world = world(ClassSettings { final_statuses: vec![500], ..attempts(2) }, 2).await;
    world.batches.lock().rejections.extend([404, 500]);
    let halted = world.start().until(|p| p.state == State::Halted).await;
    assert_eq!((halted.position, halted.poisoned), (Some(Position(1)), Some(Position(2))));
}

#[tokio::test(start_paused = true)]
async fn an_idempotent_batch_is_delivered_again_but_a_skip_in_it_needs_a_rebuild() {
    let world = world(idempotent(), 4).await;
    world.app.then([Answer(200, ""), Answer(200, ""), Lost, Hang]);
    let agent = world.start();
    agent.until(|p| matches!(p.application, ApplicationHealth::Overdue(_))).await;
    world.skips.send_replace(Skips { skipped: vec![place(4)], ..Skips::default() });
    world.app.release();
    agent.until(|p| p.calls_for.is_some()).await;
    assert_eq!(world.app.positions(), [1, 2, 3, 4, 2, 3]);
    world.restart_application(2);
    agent.until(|p| p.tally.rebuilds == 1 && p.position == Some(Position(4))).await;
    assert_eq!(world.app.current_positions(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_held_command_is_not_sent_and_not_reported_while_its_batch_is_in_flight() {
    let hold = |position| Skips {
        withheld: Some(Withheld { place: place(position), asked: 1, released: false, of_itself: false }),
        ..Skips::default()
    };
    let world = world(attempts(3), 5).await;
    world.skips.send_replace(hold(3));
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "Withheld");
    assert_eq!(world.app.positions(), [1, 2]);

    world.app.then([Hang]);
    world.skips.send_replace(Skips::default());
    agent.until(|p| matches!(p.application, ApplicationHealth::Overdue(_))).await;
    world.skips.send_replace(hold(5));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(agent.handle.progress().borrow().withheld, None);
    world.app.release();
    assert!(agent.until(|p| p.withheld.is_some()).await.withheld.unwrap().applied);
}

#[tokio::test(start_paused = true)]
async fn an_application_whose_state_survives_container_restarts_gets_batches_of_one() {
    let world = world(attempts(3), 3).await;
    world.start_in_pod().at(Position(3)).await;
    assert_eq!(received(&world), [[2], [3]]);
}
