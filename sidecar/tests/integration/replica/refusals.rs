//! An application that temporarily rejects a command gets retries with backoff, and a halted agent can
//! recover by itself.

use std::time::Duration;

use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::replica::{ApplicationHealth, Progress, Resolution};
use decree_wire::control::Control;
use decree_wire::heartbeat::State;
use decree_wire::key::{Concurrency, PARTITION_KEY};
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::Instant;

use crate::support::agent::{World, command, settings};
use crate::support::settings::class_settings;

/// The maximum number of attempts per command in [`World::new`].
const MAX_ATTEMPTS: u32 = 3;

fn refusals(times: usize) -> impl Iterator<Item = ScriptedResponse> {
    (0..times).map(|_| ScriptedResponse::Answer(500, ""))
}

#[tokio::test(start_paused = true)]
async fn an_application_that_fails_for_a_minute_does_not_halt_the_agent() {
    let world = World::empty();
    let classes = [("opa".to_owned(), class_settings())].into();
    world.control(Control::Settings(Settings { classes, ..settings() })).await;
    world.app.then(refusals(7));
    let agent = world.start();
    let started = Instant::now();
    let position = world.command("a", "1").await;
    let resolution = agent.handle.resolved(position).await.unwrap();
    assert!(matches!(resolution, Resolution::Applied { .. }), "{resolution:?}");
    assert!(started.elapsed() > Duration::from_secs(60), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn no_backoff_separates_the_last_refusal_from_the_halt() {
    let world = World::new().await;
    world.app.then(refusals(3));
    let agent = world.start();
    world.command("a", "1").await;
    agent.until(|p| p.counts.retries == 3).await;
    let refused_at = Instant::now();
    assert_eq!(agent.halted().await.reason, "Poisoned");
    // Paused time advances only if the agent waits for a timer.
    assert_eq!(Instant::now(), refused_at);
}

#[tokio::test(start_paused = true)]
async fn a_halted_agent_resumes_once_the_command_is_no_longer_refused() {
    let world = World::new().await;
    world.app.then(refusals(4));
    let agent = world.start();
    let refused = world.command("a", "1").await;
    let next = world.command("b", "2").await;
    let halted = agent.halted().await;
    assert!(halted.message.contains("retries once a minute"), "{}", halted.message);
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(world.app.positions(), [1, 1, 1]);
    assert!(matches!(agent.handle.resolved(next).await.unwrap(), Resolution::Halted(_)));
    let again = agent.until(|p| p.counts.retries == 4).await;
    assert_eq!(
        (again.state, again.trouble),
        (State::Halted, Some(halted.clone())),
        "the message is unchanged"
    );
    agent.stop().await;
    let agent = world.start();
    assert_eq!(agent.halted().await, halted, "the halt survives a sidecar restart");
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(world.app.positions(), [1, 1, 1, 1]);
    let progress = agent.until(|p| p.state == State::Running && p.caught_up()).await;
    assert_eq!((progress.position, progress.trouble), (Some(next), None));
    assert_eq!(world.app.positions(), [1, 1, 1, 1, 1, 2]);
    for position in [refused, next] {
        let resolution = agent.handle.resolved(position).await.unwrap();
        assert!(matches!(resolution, Resolution::Applied { .. }), "{resolution:?}");
    }
    agent.stop().await;
    let agent = world.start();
    agent.until(|p| p.state == State::Running).await;
}

#[tokio::test(start_paused = true)]
async fn an_application_restart_retries_a_refused_command_immediately() {
    let world = World::new().await;
    world.app.then([ScriptedResponse::Answer(200, "")].into_iter().chain(refusals(3)));
    let agent = world.start();
    world.command("a", "1").await;
    world.command("b", "2").await;
    agent.halted().await;
    let restarted = Instant::now();
    world.restart_application(2);
    agent.until(|p| p.state == State::Running && p.caught_up()).await;
    assert_eq!(world.app.current_positions(), [1, 2]);
    assert!(restarted.elapsed() < Duration::from_secs(10), "{:?}", restarted.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_application_that_restarts_during_the_backoff_is_rebuilt_immediately() {
    let world = World::new().await;
    world.app.then([ScriptedResponse::Answer(200, "")].into_iter().chain(refusals(2)));
    let agent = world.start();
    world.command("a", "1").await;
    let refused = world.command("b", "2").await;
    agent.until(|p| p.counts.retries == 2).await;
    let restarted = Instant::now();
    world.restart_application(2);
    agent.until(|p| p.tally.rebuilds == 1).await;
    assert!(restarted.elapsed() < Duration::from_secs(1), "{:?}", restarted.elapsed());
    agent.at(refused).await;
    assert_eq!(world.app.current_positions(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_command_that_then_crashes_the_application_is_not_retried() {
    let world = World::new().await;
    world.app.then(
        [ScriptedResponse::Answer(200, "")].into_iter().chain(refusals(3)).chain([ScriptedResponse::Lost]),
    );
    let agent = world.start();
    world.command("a", "1").await;
    world.command("b", "2").await;
    agent.until(|p| p.tally.doubts == 1).await;
    world.restart_application(2);
    agent.until(|p| p.tally.rebuilds == 1 && p.position == Some(Position(1))).await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(world.app.current_positions(), [1]);
    let halted = agent.halted().await;
    assert!(
        halted.message.contains("failed 4 times")
            && halted.message.contains("delete the halted pods one at a time"),
        "{halted:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_refusal_leaves_the_delivery_in_doubt() {
    let world = World::new().await;
    let late = |ms| ScriptedResponse::Late(503, Duration::from_millis(ms));
    world.app.then([late(900), late(1000)]);
    let agent = world.start();
    let position = world.command("a", "1").await;
    let doubt = agent.until(|p| p.calls_for.is_some()).await;
    assert_eq!((doubt.counts.retries, doubt.tally.doubts), (1, 1));
    assert_eq!(world.app.positions(), [1, 1], "the first refusal was fast enough to retry");
    world.restart_application(2);
    agent.at(position).await;
    assert_eq!(world.app.current_positions(), [1]);
}

#[tokio::test(start_paused = true)]
async fn repeated_slow_refusals_halt_the_agent_which_retries_later() {
    let world = World::new().await;
    world.app.then((0..MAX_ATTEMPTS).map(|_| ScriptedResponse::Late(503, Duration::from_secs(1))));
    let agent = world.start();
    let position = world.command("a", "1").await;
    for doubts in 1..=MAX_ATTEMPTS {
        agent.until(|p| p.tally.doubts == u64::from(doubts)).await;
        world.restart_application(doubts + 1);
    }
    let halted = agent.halted().await;
    assert_eq!(world.app.positions().len(), MAX_ATTEMPTS as usize, "{halted:?}");
    agent.at(position).await;
    assert_eq!(world.app.current_positions(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_command_that_is_always_throttled_is_reported_as_overdue() {
    let world = World::new().await;
    world.app.then((0..1_000).map(|_| ScriptedResponse::Answer(429, "")));
    let agent = world.start();
    agent.until(|p| p.state == State::Running).await;
    world.command("a", "1").await;
    let started = Instant::now();
    let refusing = |reason: &'static str| move |p: &Progress| matches!(&p.application, ApplicationHealth::Refusing(t) if t.reason == reason);
    agent.until(refusing("ApplicationNotProcessing")).await;
    let overdue = agent.until(refusing("ApplicationOverdue")).await;
    assert!((30..40).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    let ApplicationHealth::Refusing(trouble) = overdue.application else { panic!("{overdue:?}") };
    assert!(
        trouble.message.contains("position 1 ") && trouble.message.contains("429"),
        "{}",
        trouble.message
    );
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let later = agent.handle.progress().borrow().clone();
    assert_eq!((later.state, later.application), (State::Running, ApplicationHealth::Refusing(trouble)));
}

#[tokio::test(start_paused = true)]
async fn a_401_is_retried_while_the_application_may_not_have_the_credentials_yet() {
    let world = World::new().await;
    world.app.enable_credentials();
    world.app.then((0..3).map(|_| ScriptedResponse::Answer(401, "")));
    let agent = world.start();
    let status = async |id: &str| {
        let position = world.command(id, "1").await;
        match agent.handle.resolved(position).await.unwrap() {
            Resolution::Applied { outcome } => (position, outcome.status),
            other => panic!("{other:?}"),
        }
    };
    let (first, applied) = status("a").await;
    assert_eq!((applied, world.app.positions()), (200, vec![first.0; 4]));
    world.app.then([ScriptedResponse::Answer(401, "")]);
    assert_eq!(status("b").await.1, 401, "the credentials were accepted before, so 401 is the outcome");
    world.app.rotate_credentials();
    world.app.then([ScriptedResponse::Answer(401, "")]);
    assert_eq!(status("c").await.1, 200, "the previous credentials are accepted");
    world.app.then([ScriptedResponse::Answer(401, ""), ScriptedResponse::Answer(401, "")]);
    assert_eq!(status("d").await.1, 401, "both sets of credentials are rejected");

    // If the application never accepts the credentials, its 401 eventually becomes the outcome.
    let world = World::new().await;
    world.app.enable_credentials();
    world.app.then((0..1000).map(|_| ScriptedResponse::Answer(401, "")));
    let agent = world.start();
    let started = Instant::now();
    let resolution = agent.handle.resolved(world.command("a", "1").await).await.unwrap();
    assert!(
        matches!(&resolution, Resolution::Applied { outcome } if outcome.status == 401),
        "{resolution:?}"
    );
    assert!(started.elapsed() >= Duration::from_secs(180), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_401_from_a_new_instance_is_also_retried_for_a_command_with_a_key() {
    let world = World::empty();
    let mut settings = settings();
    let mut concurrency = Concurrency::new(8);
    concurrency.any_script = true;
    settings.classes.get_mut("opa").unwrap().extensions.concurrency = Some(concurrency);
    world.control(Control::Settings(settings)).await;
    world.app.enable_credentials();
    world.app.then((0..3).map(|_| ScriptedResponse::Answer(401, "")));
    let agent = world.start();
    let mut keyed = command("a", "1");
    keyed.extensions.insert(PARTITION_KEY.into(), "k".into());
    let position = world.log.append(&NewEntry::Command(keyed)).await.unwrap();
    let resolution = agent.handle.resolved(position).await.unwrap();
    assert!(
        matches!(&resolution, Resolution::Applied { outcome } if outcome.status == 200),
        "{resolution:?}"
    );
}
