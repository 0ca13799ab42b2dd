//! Later settings entries take effect at their position, identically in every replica and during replay.

use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::replica::Resolution;
use decree_wire::control::Control;
use decree_wire::heartbeat::State;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, Dedup, DigestOf, Settings};

use crate::support::agent::{World, settings};
use crate::support::settings::class_settings;

fn class(class: ClassSettings) -> Control {
    Control::Settings(Settings { classes: [("opa".to_owned(), class)].into(), ..settings() })
}

#[tokio::test(start_paused = true)]
async fn a_digest_setting_applies_from_its_position() {
    let world = World::new().await;
    world.command("a", "1").await;
    world.control(class(ClassSettings { digest: DigestOf::Status, ..class_settings() })).await;
    let last = world.command("b", "2").await;
    let mut digests = vec![];
    for (first, second) in [("x", "y"), ("x", "z"), ("other", "y")] {
        let folder = tempfile::tempdir().unwrap();
        world.app.then([ScriptedResponse::Answer(200, first), ScriptedResponse::Answer(200, second)]);
        let agent = world.start_as(false, folder.path());
        digests.push(agent.at(last).await.digest.unwrap().hash);
        agent.stop().await;
    }
    assert_eq!(digests[0], digests[1], "later bodies are not in the digest");
    assert_ne!(digests[0], digests[2], "earlier bodies are in the digest");
}

#[tokio::test(start_paused = true)]
async fn new_attempt_and_idempotency_settings_apply_and_a_replay_gives_the_same_digest() {
    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    world.control(class(ClassSettings { max_attempts: 5, idempotent: true, ..class_settings() })).await;
    world.app.then([
        ScriptedResponse::Answer(200, "1"),
        ScriptedResponse::Lost,
        ScriptedResponse::Answer(200, "one"),
    ]);
    let second = world.command("b", "2").await;
    let before = agent.at(second).await;
    assert_eq!(before.tally.doubts, 1);
    // The idempotent command's response may differ after a rebuild, because the digest ignores it.
    world.app.then([ScriptedResponse::Answer(200, "1"), ScriptedResponse::Answer(200, "another")]);
    world.restart_application(2);
    let after = agent.until(|p| p.tally.rebuilds == 1 && p.state == State::Running && p.caught_up()).await;
    assert_eq!((after.digest, after.suspicion), (before.digest, None));
    world.app.then((0..5).map(|_| ScriptedResponse::Answer(500, "")));
    world.command("poison", "3").await;
    let trouble = agent.halted().await;
    assert!(trouble.message.contains("failed 5 times"), "{}", trouble.message);
}

#[tokio::test(start_paused = true)]
async fn growing_the_window_does_not_restore_ids_that_a_smaller_one_evicted() {
    let world = World::new().await;
    let agent = world.start();
    let with =
        |window| Control::Settings(Settings { dedup: Dedup { window, ..settings().dedup }, ..settings() });
    world.command("early", "x").await;
    for n in 0..20 {
        world.command(&n.to_string(), "x").await;
    }
    world.control(with(5)).await;
    world.command("between", "x").await;
    world.control(with(1_000)).await;
    let again = world.command("early", "x").await;
    let resolution = agent.handle.resolved(again).await.unwrap();
    assert!(matches!(resolution, Resolution::Applied { .. }), "forgotten in between: {resolution:?}");
    let repeat = world.command("between", "x").await;
    let resolution = agent.handle.resolved(repeat).await.unwrap();
    assert!(matches!(resolution, Resolution::Duplicate { of: Position(23), .. }), "{resolution:?}");
    let expected = world.app.current_positions();
    world.restart_application(2);
    agent.until(|p| p.tally.rebuilds == 1 && p.state == State::Running && p.caught_up()).await;
    assert_eq!(world.app.current_positions(), expected, "a replay deduplicates the same way");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_registers_while_its_entry_is_processed_gets_the_outcome() {
    let world = World::new().await;
    let agent = world.start();
    for n in 0..300 {
        let position = world.command(&n.to_string(), "x").await;
        let handle = agent.handle.clone();
        // Register at a different stage of the entry's processing each time.
        let waiter = tokio::spawn(async move {
            for _ in 0..n % 30 {
                tokio::task::yield_now().await;
            }
            handle.resolved(position).await.unwrap()
        });
        let resolution =
            tokio::time::timeout(std::time::Duration::from_secs(60), waiter).await.unwrap().unwrap();
        let Resolution::Applied { outcome } = resolution else { panic!("{resolution:?}") };
        assert_eq!(outcome.body, "x".into());
    }
}
