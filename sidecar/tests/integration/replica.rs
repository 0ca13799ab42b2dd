//! A replica applies the log once and in order, survives restarts, and halts when it cannot continue safely.

mod batches;
mod boot_id;
pub(crate) mod counter;
mod damage;
mod kills;
mod outcomes;
mod rebuild;
mod refusals;
mod settings;
mod skip;
mod totals;
mod version;

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::app::HealthError;
use decree_sidecar::app::scripted::ScriptedResponse;
use decree_sidecar::log::Log;
use decree_sidecar::replica::{ApplicationHealth, Resolution};
use decree_wire::command::{Command, Request};
use decree_wire::control::{Barrier, Control};
use decree_wire::heartbeat::State;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};
use decree_wire::settings::Settings;

use crate::support::agent::{World, command, identity, settings};

fn applied(resolution: Resolution) -> (u16, Bytes) {
    let Resolution::Applied { outcome } = resolution else { panic!("{resolution:?}") };
    (outcome.status, outcome.body.into_bytes())
}

#[tokio::test(start_paused = true)]
async fn commands_are_applied_once_and_in_order() {
    let world = World::new().await;
    let agent = world.start();
    let mut last = Position(0);
    for n in 0..300 {
        last = world.command(&n.to_string(), "x").await;
    }
    let progress = agent.at(last).await;
    assert_eq!(world.app.positions(), (1..=300).collect::<Vec<_>>());
    assert_eq!((progress.counts.applied, progress.counts.control), (300, 1));
    assert_eq!(progress.digest.unwrap().position, last);
    assert_eq!(progress.compared.unwrap().position, Position(256));
    let progress = agent.until(|p| p.caught_up() && p.application == ApplicationHealth::Healthy).await;
    assert_eq!((progress.state, progress.lag, progress.lag_ms), (State::Running, Some(0), Some(0)));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(world.log.committed(), last.next());
}

#[tokio::test(start_paused = true)]
async fn the_lag_does_not_include_an_idle_period_before_the_command() {
    let world = World::new().await;
    let agent = world.start();
    let old = world.log.append_record(record::encode_command(&command("old", "x")), 0);
    agent.until(|p| p.position == Some(old) && p.caught_up()).await;
    world.app.then([ScriptedResponse::Hang]);
    world.command("new", "x").await;
    let progress = agent.until(|p| !p.caught_up()).await;
    assert!(progress.lag_ms.is_some_and(|ms| ms < 3_600_000), "{progress:?}");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_gets_the_first_outcome_and_a_reused_id_is_rejected() {
    let world = World::new().await;
    let agent = world.start();
    let first = world.command("a", "1").await;
    let repeat = world.command("a", "1").await;
    let reused = world.command("a", "2").await;
    assert_eq!(applied(agent.handle.resolved(first).await.unwrap()), (200, "1".into()));
    let Resolution::Duplicate { of, outcome } = agent.handle.resolved(repeat).await.unwrap() else {
        panic!()
    };
    assert_eq!((of, outcome.unwrap().body), (first, "1".into()));
    assert_eq!(agent.handle.resolved(reused).await.unwrap(), Resolution::Reused { of: first });
    assert_eq!(world.app.positions(), [first.0]);
    let known = agent.handle.known(&identity("a")).await.unwrap().unwrap();
    assert_eq!((known.position, known.fingerprint), (first, command("a", "1").fingerprint()));
    assert_eq!(agent.handle.known(&identity("b")).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_position_resolves_whether_it_is_awaited_before_or_after_it_is_applied() {
    let world = World::new().await;
    let agent = world.start();
    let barrier = world.control(Control::Barrier(Barrier { agent: "a".into() })).await;
    let command = world.command("a", "1").await;
    let early = tokio::spawn({
        let handle = agent.handle.clone();
        async move { handle.resolved(Position(3)).await.unwrap() }
    });
    agent.at(command).await;
    assert_eq!(agent.handle.resolved(barrier).await.unwrap(), Resolution::Passed);
    let last = world.command("b", "2").await;
    assert_eq!(last, Position(3));
    assert_eq!(applied(early.await.unwrap()), (200, "2".into()));
    assert_eq!(applied(agent.handle.resolved(last).await.unwrap()), (200, "2".into()));
}

#[tokio::test(start_paused = true)]
async fn commands_older_than_the_deduplication_window_are_forgotten() {
    let world = World::empty();
    let dedup = decree_wire::settings::Dedup { window: 100, outcomes: 10, outcome_bytes: 1 << 20 };
    world.control(Control::Settings(Settings { dedup, ..settings() })).await;
    let agent = world.start();
    let first = world.command("first", "x").await;
    for n in 0..50 {
        world.command(&n.to_string(), "x").await;
    }
    let repeat = world.command("first", "x").await;
    let resolution = agent.handle.resolved(repeat).await.unwrap();
    assert_eq!(resolution, Resolution::Duplicate { of: first, outcome: None });
    assert_eq!(agent.handle.resolved(first).await.unwrap(), Resolution::Forgotten);
    for n in 50..150 {
        world.command(&n.to_string(), "x").await;
    }
    let again = world.command("first", "x").await;
    assert_eq!(applied(agent.handle.resolved(again).await.unwrap()), (200, "x".into()));
    for n in 150..200 {
        world.command(&n.to_string(), "x").await;
    }
    let repeat = world.command("first", "x").await;
    assert!(
        matches!(agent.handle.resolved(repeat).await.unwrap(), Resolution::Duplicate { of, .. } if of == again)
    );
}

#[tokio::test(start_paused = true)]
async fn a_command_from_before_the_window_is_void() {
    let world = World::empty();
    let dedup = decree_wire::settings::Dedup { window: 5, ..settings().dedup };
    world.control(Control::Settings(Settings { dedup, ..settings() })).await;
    let agent = world.start();
    for n in 0..10 {
        world.command(&n.to_string(), "x").await;
    }
    let stale = Command { head: Some(Position(2)), ..command("slept", "x") };
    let position = world.log.append_record(record::encode_command(&stale), 0);
    assert!(matches!(agent.handle.resolved(position).await.unwrap(), Resolution::Void(_)));
    assert_eq!(agent.handle.known(&identity("slept")).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_replicating_class_voids_commands_that_are_not_http_requests() {
    let world = World::new().await;
    let folder = tempfile::tempdir().unwrap();
    let agent = world.start_as(true, folder.path());
    let plain = world.log.append_record(Record::default(), 0);
    let request = Request { method: "PUT".into(), target: "/x".into(), headers: vec![] };
    let request = Command { request: Some(request), ..command("a", "1") };
    let request = world.log.append_record(record::encode_command(&request), 0);
    assert!(matches!(agent.handle.resolved(plain).await.unwrap(), Resolution::Void(_)));
    assert_eq!(applied(agent.handle.resolved(request).await.unwrap()).0, 200);
    assert_eq!(agent.at(request).await.counts.void, 1);
}

#[tokio::test(start_paused = true)]
async fn an_unprocessed_command_is_retried_without_counting_an_attempt() {
    let world = World::new().await;
    let throttled = || ScriptedResponse::Answer(429, "");
    world.app.then([
        ScriptedResponse::NotConnected,
        throttled(),
        throttled(),
        throttled(),
        throttled(),
        ScriptedResponse::Answer(201, "done"),
    ]);
    let agent = world.start();
    let position = world.command("a", "1").await;
    assert_eq!(applied(agent.handle.resolved(position).await.unwrap()), (201, "done".into()));
    assert_eq!(agent.at(position).await.counts.retries, 5);
}

#[tokio::test(start_paused = true)]
async fn a_poison_command_halts_the_agent_and_its_attempts_survive_restarts() {
    let world = World::new().await;
    world.app.then([ScriptedResponse::Answer(500, ""), ScriptedResponse::Answer(500, "")]);
    let agent = world.start();
    let position = world.command("a", "1").await;
    agent.until(|p| p.counts.retries == 2).await;
    agent.kill().await;
    world.app.then([ScriptedResponse::Answer(500, "")]);
    let agent = world.start();
    let waiter = agent.handle.resolved(position).await.unwrap();
    let Resolution::Halted(trouble) = waiter else { panic!("{waiter:?}") };
    assert_eq!(trouble.reason, "Poisoned");
    assert!(trouble.message.contains("position 1 failed 3 times"), "{}", trouble.message);
    agent.stop().await;
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "Poisoned");
    assert_eq!(world.app.positions(), [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_503_from_a_healthy_application_counts_as_a_failed_attempt() {
    let world = World::new().await;
    world.app.then((0..3).map(|_| ScriptedResponse::Answer(503, "")));
    let agent = world.start();
    world.command("a", "1").await;
    assert_eq!(agent.halted().await.reason, "Poisoned");
}

#[tokio::test(start_paused = true)]
async fn an_overdue_delivery_is_reported_and_continues() {
    let world = World::new().await;
    world.app.then([ScriptedResponse::Hang]);
    let agent = world.start();
    let position = world.command("a", "1").await;
    agent.until(|p| matches!(p.application, ApplicationHealth::Overdue(_))).await;
    world.app.set_health_error(Some(HealthError::Unhealthy { detail: "scripted failure".into() }));
    let unhealthy = agent.until(|p| matches!(p.application, ApplicationHealth::Unwell(_))).await;
    let ApplicationHealth::Unwell(both) = unhealthy.application else { panic!("{unhealthy:?}") };
    assert_eq!(both.reason, "ApplicationOverdue");
    assert!(
        both.message.contains("position 1 ") && both.message.contains("scripted failure"),
        "{}",
        both.message
    );
    world.app.set_health_error(None);
    agent.until(|p| matches!(p.application, ApplicationHealth::Overdue(_))).await;
    world.app.release();
    assert_eq!(applied(agent.handle.resolved(position).await.unwrap()).0, 200);
    agent.until(|p| p.application == ApplicationHealth::Healthy).await;
}

#[tokio::test(start_paused = true)]
async fn a_health_check_timeout_during_a_delivery_is_ignored() {
    let world = World::new().await;
    let agent = world.start();
    agent.until(|p| p.application == ApplicationHealth::Healthy).await;
    world.app.then([ScriptedResponse::Hang]);
    let position = world.command("a", "1").await;
    world.until_first_delivery().await;
    let silent = || Some(HealthError::Silent { detail: "no response".into() });
    world.app.set_health_error(silent());
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(agent.handle.progress().borrow().application, ApplicationHealth::Healthy);
    world.app.set_health_error(Some(HealthError::Unhealthy { detail: "scripted failure".into() }));
    agent.until(|p| matches!(p.application, ApplicationHealth::Unwell(_))).await;
    world.app.set_health_error(None);
    agent.until(|p| p.application == ApplicationHealth::Healthy).await;
    world.app.release();
    agent.at(position).await;
    world.app.set_health_error(silent());
    agent.until(|p| matches!(p.application, ApplicationHealth::Unwell(_))).await; // it is idle now
}

#[tokio::test(start_paused = true)]
async fn a_health_check_timeout_is_ignored_while_reads_get_responses() {
    let world = World::new().await;
    let agent = world.start();
    agent.until(|p| p.application == ApplicationHealth::Healthy).await;
    let first = agent.handle.track_pass_through();
    world.app.set_health_error(Some(HealthError::Silent { detail: "no response".into() }));
    let is_healthy = async || {
        tokio::time::sleep(Duration::from_secs(20)).await;
        agent.handle.progress().borrow().application == ApplicationHealth::Healthy
    };
    assert!(is_healthy().await);
    let _second = agent.handle.track_pass_through();
    first.responded();
    assert!(is_healthy().await, "the application keeps responding to reads");
    for _ in 0..3 {
        drop(agent.handle.track_pass_through()); // an abandoned request does not count as a response
    }
    agent.until(|p| matches!(p.application, ApplicationHealth::Unwell(_))).await;
}

#[tokio::test(start_paused = true)]
async fn a_health_check_timeout_blocks_only_the_first_delivery() {
    let world = World::new().await;
    let silent = || Some(HealthError::Silent { detail: "no response".into() });
    world.app.set_health_error(silent());
    let agent = world.start();
    let first = world.command("a", "1").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.app.positions().is_empty(), "the application may still be starting");
    world.app.set_health_error(None);
    agent.at(first).await;
    world.app.set_health_error(silent());
    let second = world.command("b", "2").await;
    agent.at(second).await;
    world.app.set_health_error(Some(HealthError::Unhealthy { detail: "scripted failure".into() }));
    world.command("c", "3").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.app.positions(), [first.0, second.0]);
}

#[tokio::test(start_paused = true)]
async fn an_application_that_restarts_before_the_first_command_has_lost_nothing() {
    let world = World::new().await;
    let agent = world.start();
    agent.until(|p| p.state == State::Running).await;
    world.detector.restart(2);
    world.app.close_connection();
    let position = world.command("a", "1").await;
    assert_eq!(applied(agent.handle.resolved(position).await.unwrap()).0, 200);
    assert_eq!(agent.handle.application_known(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_sidecar_resumes_at_its_position() {
    let world = World::new().await;
    let agent = world.start();
    let first = world.command("a", "1").await;
    let digest = agent.at(first).await.digest;
    agent.until(|p| p.reached).await;
    agent.kill().await;
    let second = world.command("b", "2").await;
    let agent = world.start();
    agent.at(second).await;
    assert_eq!(world.app.positions(), [1, 2]);
    assert_eq!(applied(agent.handle.resolved(first).await.unwrap()), (200, "1".into()));
    agent.stop().await;
    world.log.set_unavailable(true);
    let agent = world.start();
    let progress = agent.until(|p| p.trouble.is_some()).await;
    assert_eq!(
        (progress.state, progress.reached),
        (State::Waiting, true),
        "the application still has its state"
    );
    assert_ne!(progress.position, None);
    world.log.set_unavailable(false);
    let progress = agent.until(|p| p.state == State::Running).await;
    assert_eq!(progress.trouble, None);
    assert_ne!(agent.until(|p| p.digest.is_some()).await.digest, digest);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_applied_before_the_settings_are_found() {
    let world = World::empty();
    world.command("early", "1").await;
    let agent = world.start();
    let progress = agent.until(|p| p.trouble.is_some()).await;
    assert_eq!(progress.trouble.unwrap().reason, "WaitingForSettings");
    assert_eq!(progress.state, State::Waiting);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.app.positions().is_empty());
    world.control(Control::Settings(settings())).await;
    let last = world.command("late", "2").await;
    agent.at(last).await;
    assert_eq!(world.app.positions(), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_log_or_an_unknown_control_entry_stops_the_replica() {
    let world = World::empty();
    world.control(Control::Settings(Settings { cluster: "another".into(), ..settings() })).await;
    let agent = world.start();
    assert_eq!(agent.until(|p| p.trouble.is_some()).await.trouble.unwrap().reason, "LogForeign");

    let world = World::new().await;
    let freeze = Record {
        value: Some(Bytes::from_static(b"{}")),
        headers: vec![("ce_type".into(), Some(Bytes::from_static(b"dev.decree.control.freeze")))],
    };
    world.log.append_record(freeze, 0);
    world.command("a", "1").await;
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "UnknownControl");
    assert!(world.app.positions().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_log_from_another_cluster_is_followed_once_the_configuration_names_that_cluster() {
    let world = World::empty();
    world.control(Control::Settings(Settings { cluster: "lost".into(), ..settings() })).await;
    let incarnation = world.expected.send_replace(None);
    let agent = world.start();
    assert_eq!(agent.until(|p| p.trouble.is_some()).await.trouble.unwrap().reason, "WaitingForTopic");
    world.cluster.send_replace("lost".into());
    world.expected.send_replace(incarnation);
    let last = world.control(Control::Settings(Settings { cluster: "lost".into(), ..settings() })).await;
    agent.at(last).await;
}

#[tokio::test(start_paused = true)]
async fn the_replica_resumes_after_a_log_outage() {
    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    agent.at(Position(1)).await;
    world.log.set_unavailable(true);
    let progress = agent.until(|p| p.trouble.is_some()).await;
    assert_eq!(
        (progress.trouble.unwrap().reason.as_str(), progress.state),
        ("LogUnreachable", State::Running)
    );
    tokio::time::sleep(Duration::from_secs(120)).await;
    world.log.set_unavailable(false);
    let second = world.command("b", "2").await;
    assert_eq!(agent.at(second).await.trouble, None);
    assert_eq!(world.app.positions(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_member_becomes_ready_with_its_local_log_and_catches_up_later() {
    let world = World::new().await;
    for n in 0..5 {
        world.command(&n.to_string(), "x").await;
    }
    world.log.set_isolated(Some(Position(4)));
    let agent = world.start();
    let progress = agent.until(|p| p.reached).await;
    assert_eq!((progress.state, progress.next), (State::Running, Position(4)));
    assert_eq!(world.app.current_positions(), [1, 2, 3], "only the local entries are applied");
    world.log.set_isolated(None);
    agent.at(Position(5)).await;
    assert_eq!(world.app.current_positions(), [1, 2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_truncated_or_rewritten_log_halts_the_agent() {
    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    agent.at(Position(1)).await;
    world.log.recreate();
    world.expected.send_replace(Some(Incarnation("memory-2".into())));
    assert_eq!(agent.halted().await.reason, "LogReplaced");

    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    agent.at(Position(1)).await;
    agent.stop().await;
    world.log.truncate(Position(1));
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "LogReplaced");
    agent.stop().await;
    world.command("another", "2").await;
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "LogReplaced");
}

#[tokio::test(start_paused = true)]
async fn a_halt_caused_by_a_stale_broker_ends_when_the_entries_reappear() {
    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    agent.at(Position(1)).await;
    agent.stop().await;
    let lost = world.log.truncate(Position(1));
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "LogReplaced");
    for (log_time, record) in lost {
        world.log.append_record(record, log_time);
    }
    world.command("b", "2").await;
    agent.until(|p| p.state == State::Running && p.next == Position(3)).await;
    assert_eq!(world.app.current_positions(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_log_is_a_shared_halt_until_the_old_log_is_abandoned() {
    let world = World::new().await;
    let agent = world.start();
    world.command("a", "1").await;
    agent.until(|p| p.reached && p.position == Some(Position(1))).await;
    world.log.recreate();
    agent.until(|p| p.state == State::Halted && p.shared && p.reached).await;
    agent.stop().await;
    let agent = world.start();
    agent.until(|p| p.shared && p.reached).await; // new sidecar, same application instance
    world.expected.send_replace(Some(Incarnation("memory-2".into())));
    let halted = agent.until(|p| !p.shared).await;
    assert_eq!((halted.state, halted.trouble.unwrap().reason.as_str()), (State::Halted, "LogReplaced"));
    world.expected.send_replace(Some(Incarnation("memory-1".into())));
    agent.until(|p| p.shared).await;
    world.restart_application(2);
    agent.until(|p| !p.shared).await; // the state built from the old log is gone
    agent.kill().await;
    for _ in 0..2 {
        let agent = world.start();
        let halted = agent.until(|p| p.state == State::Halted).await;
        assert_eq!((halted.reached, halted.incarnation), (false, Some(Incarnation("memory-1".into()))));
        agent.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn trimming_an_entry_that_the_agent_still_needs_halts_it() {
    let world = World::new().await;
    let agent = world.start();
    let first = world.command("a", "1").await;
    agent.at(first).await;
    agent.stop().await;
    let second = world.command("b", "2").await;
    world.log.trim(second).await.unwrap(); // removes the last entry read, but not the next one
    let agent = world.start();
    agent.at(second).await;
    agent.stop().await;
    world.command("c", "3").await;
    let fourth = world.command("d", "4").await;
    world.log.trim(fourth).await.unwrap();
    let agent = world.start();
    assert_eq!(agent.halted().await.reason, "LogTrimmed");
    let folder = tempfile::tempdir().unwrap();
    let fresh = world.start_as(false, folder.path());
    assert_eq!(fresh.halted().await.reason, "LogTrimmed");
    assert_eq!(world.app.positions(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_replica_waits_for_the_topic_and_for_the_application() {
    let world = World::new().await;
    world.expected.send_replace(None);
    world.app.set_health_error(Some(HealthError::Unreachable { port: 80, detail: "refused".into() }));
    let agent = world.start();
    assert_eq!(agent.until(|p| p.trouble.is_some()).await.trouble.unwrap().reason, "WaitingForTopic");
    world.expected.send_replace(Some(Incarnation("memory-1".into())));
    let position = world.command("a", "1").await;
    agent
        .until(|p| matches!(&p.application, ApplicationHealth::Unwell(t) if t.reason == "ApplicationUnreachable"))
        .await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.app.positions().is_empty());
    world.app.then([ScriptedResponse::Hang]);
    world.app.set_health_error(None);
    agent.until(|p| p.application == ApplicationHealth::Healthy).await;
    assert_eq!(world.app.positions(), [position.0], "the application is healthy before it has responded");
    world.app.release();
    assert_eq!(applied(agent.handle.resolved(position).await.unwrap()).0, 200);
}

#[tokio::test(start_paused = true)]
async fn replicas_agree_on_the_digest_when_log_timestamps_decrease() {
    let world = World::new().await;
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    for (id, log_time) in [("a", 5_000), ("b", 4_000), ("c", -1)] {
        world.log.append_record(record::encode_command(&command(id, "x")), log_time);
    }
    let mut digests = vec![];
    for folder in &folders {
        let agent = world.start_as(false, folder.path());
        digests.push(agent.at(Position(3)).await.digest.unwrap());
        agent.stop().await;
    }
    assert_eq!(digests[0], digests[1]);
}
