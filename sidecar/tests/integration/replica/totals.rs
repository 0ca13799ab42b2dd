//! Totals records take effect only at their protocol level, merge by maximum, and survive restarts and rebuilds.

use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::replica::Resolution;
use decree_wire::attributes::TYPE_TOTALS;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::heartbeat::State;
use decree_wire::position::Position;
use decree_wire::settings::{Deliver, Settings, TotalsSettings};

use crate::support::agent::{World, settings};
use crate::support::old_log::at_level;

async fn enable(world: &World, deliver: Option<Deliver>) {
    let totals = Some(TotalsSettings { deliver });
    world.control(Control::Settings(Settings { totals, ..settings() })).await;
}

/// Appends settings with totals at an older protocol level.
async fn enable_at(world: &World, level: u32) {
    let totals = Some(TotalsSettings::default());
    world.control(Control::Settings(at_level(Settings { totals, ..settings() }, level))).await;
}

/// Appends a record in which `shard` of counter `n` has `value`.
async fn record(world: &World, shard: &str, value: u64) -> Position {
    let payload = format!(
        r#"{{"totals":{{"counters":{{"n":{value}}},"sets":{{}}}},"shards":{{"counter:n":{{"{shard}":{value}}}}}}}"#
    );
    let command = Command { kind: Some(TYPE_TOTALS.into()), payload: payload.into(), ..Command::default() };
    world.log.append(&NewEntry::Command(command)).await.unwrap()
}

/// The value of counter `n` in each delivery.
fn delivered(world: &World) -> Vec<u64> {
    let total =
        |body: &[u8]| serde_json::from_slice::<serde_json::Value>(body).unwrap()["counters"]["n"].as_u64();
    world.app.delivered().iter().map(|(_, body)| total(body).unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_totals_record_is_void_until_the_settings_raise_the_level() {
    let unnamed = Settings { level: None, ..at_level(settings(), 2) };
    let world = World::empty();
    world.control(Control::Settings(unnamed.clone())).await;
    let agent = world.start();
    let early = record(&world, "p", 100).await;
    let as_released = Resolution::Void("ce_type \"dev.decree.totals\" is reserved".into());
    assert_eq!(agent.handle.resolved(early).await.unwrap(), as_released);
    enable_at(&world, 3).await;
    let invalid = Command { kind: Some(TYPE_TOTALS.into()), payload: "[".into(), ..Command::default() };
    world.log.append(&NewEntry::Command(invalid)).await.unwrap();
    record(&world, "p", 1).await;
    // Settings without a level do not lower it.
    world
        .control(Control::Settings(Settings { totals: Some(TotalsSettings::default()), ..unnamed.clone() }))
        .await;
    record(&world, "p", 2).await;
    world.control(Control::Settings(unnamed)).await;
    let progress = agent.at(record(&world, "p", 3).await).await;
    assert_eq!((delivered(&world), progress.counts.void), (vec![1, 2], 3));
}

#[tokio::test(start_paused = true)]
async fn totals_never_decrease_and_a_replay_repeats_them() {
    let world = World::new().await;
    enable(&world, None).await;
    let agent = world.start();
    record(&world, "p", 10).await;
    agent.at(record(&world, "p", 7).await).await;
    agent.kill().await;
    let agent = world.start();
    let before = agent.at(record(&world, "q", 1).await).await;
    assert_eq!(delivered(&world), [10, 10, 11]);

    world.restart_application(2);
    let after = agent.until(|p| p.tally.rebuilds == 1 && p.state == State::Running && p.caught_up()).await;
    assert_eq!(delivered(&world), [10, 10, 11, 10, 10, 11]);
    assert_eq!((after.digest, after.suspicion), (before.digest, None));
}

#[tokio::test(start_paused = true)]
async fn ranges_count_from_their_level_on_and_a_stale_record_brings_back_no_member() {
    let world = World::empty();
    enable_at(&world, 3).await;
    let set = async |fields: &str| {
        let payload =
            format!(r#"{{"totals":{{"counters":{{}},"sets":{{}}}},"shards":{{"set:s":{fields}}}}}"#);
        let command =
            Command { kind: Some(TYPE_TOTALS.into()), payload: payload.into(), ..Command::default() };
        world.log.append(&NewEntry::Command(command)).await.unwrap()
    };
    let stale = r#"{"+p#1:a":1,"+p#2:b":1,"+q:c":1}"#;
    set(stale).await;
    set(r#"{"~p#1":1}"#).await;
    enable_at(&world, 9).await;
    let agent = world.start();
    agent.at(set(r#"{"-p#2:b":1,"-q:c":1}"#).await).await;
    agent.kill().await;
    let agent = world.start();
    set(stale).await;
    agent.at(set(r#"{"+p#3:a":1}"#).await).await;

    let members =
        |body: &[u8]| serde_json::from_slice::<serde_json::Value>(body).unwrap()["sets"]["s"].to_string();
    let delivered: Vec<_> = world.app.delivered().iter().map(|(_, body)| members(body)).collect();
    assert_eq!(delivered, [r#"["a","b","c"]"#, r#"["a","b","c"]"#, "[]", "[]", r#"["a"]"#]);
}

#[tokio::test(start_paused = true)]
async fn a_replicate_class_receives_totals_only_through_deliver() {
    let world = World::new().await;
    let state = tempfile::tempdir().unwrap();
    let agent = world.start_as(true, state.path());
    enable(&world, None).await;
    record(&world, "p", 5).await;
    enable(&world, Some(Deliver { method: "PUT".into(), path: "/totals".into() })).await;
    let progress = agent.at(record(&world, "q", 1).await).await;
    assert_eq!((delivered(&world), progress.counts.void), (vec![6], 0));
}
