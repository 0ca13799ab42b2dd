//! What the agents of a class append and send together.

use std::time::Duration;

use decree_wire::position::Position;
use decree_wire::subscription::{LOOP_STATUS, MAX_HOPS};
use serde_json::json;

use super::engine::{CLASS, Engine, wait};
use crate::events::subscriptions::quorum::Quorum;

#[tokio::test(start_paused = true)]
async fn events_leave_once_despite_repeated_appends_and_replays_and_then_the_log_is_idle() {
    let mut engine = Engine::with_endpoint(&[1, 1, 1]).await;
    engine.assert_idle().await;
    let causes = [engine.propose().await, engine.propose().await];
    engine.log.duplicate_appends();
    engine.log.drop_acks(8);
    wait(20).await;
    engine.assert_idle().await;
    engine.agents.clear();
    engine.add_agent(1, Position(0));
    wait(20).await;
    engine.assert_idle().await;
    assert_eq!(engine.posted(), causes);
}

#[tokio::test(start_paused = true)]
async fn neither_a_tied_nor_a_minority_digest_leaves() {
    let mut engine = Engine::with_endpoint(&[9, 1]).await;
    let cause = engine.propose().await;
    wait(60).await;
    let report = engine.agents[0].report();
    assert!(report.sender && report.events == 0, "{report:?}");
    assert!(report.problem.unwrap().contains("no majority"));
    assert!(!engine.agents[0].subscriptions.state().has_appended(cause));

    engine.add_agent(1, Position(0));
    wait(20).await;
    let later = engine.propose().await;
    wait(20).await;
    assert_eq!(engine.posted(), [cause, later]);
    assert!(engine.endpoint.lock().requests.iter().all(|(_, event)| event.content.data[0] == 1));
}

#[tokio::test(start_paused = true)]
async fn a_held_command_has_no_event_until_it_is_released() {
    let engine = Engine::with_endpoint(&[1]).await;
    let causes = [engine.propose().await, engine.propose().await];
    engine.endpoint.lock().held = Some(causes[1]);
    wait(10).await;
    assert_eq!(engine.posted(), [causes[0]]);
    engine.endpoint.lock().held = None;
    wait(10).await;
    assert_eq!(engine.posted(), causes);
}

#[tokio::test(start_paused = true)]
async fn another_sender_continues_with_the_first_unsent_event() {
    let mut engine = Engine::with_endpoint(&[1, 1, 1]).await;
    engine.respond(&[200, 503], Some(Duration::from_secs(600)));
    let [first, second] = [engine.propose().await, engine.propose().await];
    wait(5).await;
    assert!(engine.agents.remove(0).report().sender);
    let third = engine.propose().await;
    wait(30).await;
    engine.assert_idle().await;
    assert_eq!(engine.posted(), [first, second, second, third]);
    let endpoint = engine.endpoint.lock();
    assert_eq!(endpoint.requests[1].1, endpoint.requests[2].1);
}

#[test]
fn senders_that_were_elected_apart_settle_on_one() {
    let mut agents = ["a", "b"].map(|name| (name, Quorum::new(name, 0)));
    for second in 0..20 {
        for index in [0, 1] {
            let (name, ballot) = (agents[index].0, agents[index].1.ballot(None, true));
            for (_, quorum) in agents.iter_mut().filter(|(own, _)| *own == name || second > 5) {
                quorum.observe(name.into(), ballot, second * 1000);
            }
        }
        let senders = agents.iter().filter(|(_, quorum)| quorum.is_sender()).count();
        assert!(second != 5 || senders == 2);
        assert!(second < 15 || senders == 1, "{agents:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_honored_and_the_wait_is_reported_with_few_ballots() {
    let (engine, delay) = (Engine::with_endpoint(&[1]).await, Duration::from_secs(300));
    engine.respond(&[429], Some(delay));
    let cause = engine.propose().await;
    wait(100).await;
    let head = engine.head().await;
    wait(100).await;
    assert!(engine.head().await.0 - head.0 <= 11);
    assert!(engine.agents[0].report().problem.unwrap().contains("429"));
    wait(120).await;
    engine.assert_idle().await;
    assert_eq!(engine.posted(), [cause, cause]);
    let endpoint = engine.endpoint.lock();
    assert!(endpoint.requests[1].0 - endpoint.requests[0].0 >= delay);
}

#[tokio::test(start_paused = true)]
async fn a_paused_backlog_waits_and_then_only_three_statuses_refuse_an_event() {
    let engine = Engine::with_endpoint(&[1]).await;
    engine.endpoint.lock().is_paused = true;
    let [first, second, third] = [engine.propose().await, engine.propose().await, engine.propose().await];
    wait(10).await;
    engine.assert_idle().await;
    assert!(engine.posted().is_empty() && engine.agents[0].subscriptions.state().has_backlog());

    engine.respond(&[400, 302, 401, 404, 500, 413, 422], None);
    engine.endpoint.lock().is_paused = false;
    wait(20).await;
    assert_eq!(engine.posted(), [first, second, second, second, second, second, third]);
    let report = engine.agents[0].report();
    assert_eq!((report.backlog, report.full, report.refused), (0, false, 3));
    assert_eq!(report.last_refusal.map(|refusal| (refusal.cause, refusal.status)), Some((third, 422)));
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_outcomes_stops_at_the_hop_limit() {
    let engine = Engine::start(json!({"class": CLASS}), &[1, 1]).await;
    engine.propose().await;
    wait(60).await;
    engine.assert_idle().await;
    let report = engine.agents[1].report();
    assert_eq!((report.events, report.refused), (u64::from(MAX_HOPS) + 1, 1));
    assert_eq!(report.last_refusal.unwrap().status, LOOP_STATUS);
}

#[tokio::test(start_paused = true)]
async fn idle_agents_move_the_cursor_for_one_that_has_forgotten_its_commands() {
    let mut engine = Engine::with_endpoint(&[1]).await;
    let checkpoint = engine.head().await;
    engine.add_agent(1, checkpoint);
    wait(20).await;
    engine.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn one_agent_replays_the_events_that_every_sidecar_has_lost() {
    let mut engine = Engine::with_endpoint(&[]).await;
    let cause = engine.propose().await;
    (0..3).for_each(|_| engine.add_agent(1, cause.next()));
    wait(25).await;
    engine.agents.retain(|agent| !agent.subscriptions.state().wants_rebuild());
    assert_eq!(engine.agents.len(), 2);
    // The replacement takes longer than the election of the next sender.
    wait(12).await;
    assert!(engine.agents.iter().all(|agent| !agent.subscriptions.state().wants_rebuild()));
    engine.add_agent(1, Position(0));
    wait(20).await;
    engine.assert_idle().await;
    assert_eq!(engine.posted(), [cause]);
}
