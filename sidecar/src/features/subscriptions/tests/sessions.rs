//! What the agents of a class append and send together.

use std::time::Duration;

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::position::Position;
use decree_wire::subscription::{Action, LOOP_STATUS, MAX_HOPS};
use serde_json::json;
use tokio::time::sleep;

use super::engine::{Application, CLASS, Engine, NAME, class_settings, settings, wait};
use crate::features::subscriptions::quorum::Quorum;
use crate::features::subscriptions::state::{State, Unconfirmed};
use crate::log::{Log, NewEntry};
use crate::protocol::subscriptions::ledger::Ledger;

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
async fn a_request_waits_for_a_session_that_starts_after_the_replica_has_caught_up() {
    let mut engine = Engine::with_endpoint(&[]).await;
    engine.add_agent(1, Position(0));
    sleep(Duration::from_millis(1)).await;
    let subscriptions = &engine.agents[0].subscriptions;
    assert!(!subscriptions.state().follows(NAME));
    subscriptions.wait_for_session(NAME).await;
    assert!(subscriptions.state().follows(NAME));
}

#[tokio::test(start_paused = true)]
async fn a_busy_class_appends_few_entries_beside_its_commands() {
    let engine = Engine::with_endpoint(&[1, 1, 1]).await;
    let mut causes = Vec::new();
    for _ in 0..200 {
        causes.extend(engine.propose_many(10).await);
        sleep(Duration::from_millis(10)).await;
    }
    let others = engine.head().await.0 - causes[0].0 - causes.len() as u64;
    assert!(others <= 80, "{others} ballots and records");
    wait(1).await;
    assert_eq!(engine.posted(), causes);
}

#[tokio::test(start_paused = true)]
async fn a_large_class_confirms_events_at_once_without_every_ballot_and_also_without_its_first_agents() {
    let mut engine = Engine::with_endpoint(&[1; 16]).await;
    let start = engine.head().await;
    let mut causes = Vec::new();
    for _ in 0..40 {
        let cause = engine.propose().await;
        causes.push(cause);
        sleep(Duration::from_millis(100)).await;
        assert!(engine.agents[0].subscriptions.state().has_appended(cause), "event {}", causes.len());
        sleep(Duration::from_millis(400)).await;
    }
    let entries = (engine.head().await.0 - start.0) / 40;
    // With every ballot, there would be at least 18: a command, 16 ballots and the event.
    assert!(entries < 18, "{entries} entries for each event");
    assert!(engine.agents.iter().all(|agent| agent.subscriptions.state().quorum.size() == 16));

    // Four of the ten that vote at once are lost.
    let mut losses = 0..4;
    engine.agents.retain(|agent| {
        let state = agent.subscriptions.state();
        state.quorum.is_sender() || state.quorum.stands_by() || losses.next().is_none()
    });
    let cause = engine.propose().await;
    causes.push(cause);
    wait(1).await;
    assert!(engine.agents[0].subscriptions.state().has_appended(cause));
    wait(1).await;
    assert_eq!(engine.posted(), causes);
}

#[tokio::test(start_paused = true)]
async fn a_ballot_lingers_only_after_many_events_and_not_for_a_flush_or_large_events() {
    for (earlier, padding, flushes, lingers) in
        [(50, 0, false, true), (1, 0, false, false), (50, 0, true, false), (50, 50_000, false, false)]
    {
        let application = Application { padding, ..Application::default() };
        let engine = Engine::with_settings(settings(json!({})), &[application; 3]).await;
        engine.propose_many(earlier).await;
        sleep(Duration::from_millis(30)).await;
        let cause = engine.propose_many(50).await[0];
        sleep(Duration::from_millis(1)).await;
        if flushes {
            for agent in &engine.agents {
                agent.subscriptions.change(State::flush);
            }
        }
        sleep(Duration::from_millis(100)).await;
        let is_appended = engine.agents[0].subscriptions.state().has_appended(cause);
        assert_eq!(is_appended, !lingers, "{earlier} events of {padding} bytes, flush: {flushes}");
    }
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
    let unconfirmed = |engine: &Engine| {
        let state = engine.agents[0].subscriptions.state();
        state.unconfirmed(NAME, state.ledger.get(NAME).unwrap())
    };
    assert_eq!(unconfirmed(&engine), Unconfirmed { count: 1, problem: engine.agents[0].report().problem });

    engine.add_agent(1, Position(0));
    wait(20).await;
    assert_eq!(unconfirmed(&engine), Unconfirmed::default());
    let later = engine.propose().await;
    wait(20).await;
    assert_eq!(engine.posted(), [cause, later]);
    assert!(engine.endpoint.lock().requests.iter().all(|(_, event)| event.content.data[0] == 1));
}

#[tokio::test(start_paused = true)]
async fn a_disputed_agent_sends_an_event_only_once_another_agrees() {
    let mut engine = Engine::with_endpoint(&[1]).await;
    engine.endpoint.lock().is_disputed = true;
    let cause = engine.propose().await;
    wait(60).await;
    assert_eq!(engine.posted(), []);
    engine.add_agent(1, Position(0));
    wait(20).await;
    assert_eq!(engine.posted(), [cause]);
}

#[tokio::test(start_paused = true)]
async fn an_equal_digest_does_not_confirm_a_disputed_response_that_it_omits() {
    let engine = Engine::with_endpoint(&[1, 1]).await;
    wait(10).await;
    engine.endpoint.lock().is_disputed = true;
    let cause = engine.propose().await;
    for agent in &engine.agents {
        agent.subscriptions.change(|state| state.pending.last_uncompared = Some(cause));
    }
    wait(60).await;
    assert_eq!(engine.posted(), []);
    engine.endpoint.lock().is_disputed = false;
    wait(20).await;
    assert_eq!(engine.posted(), [cause]);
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
fn an_agent_that_was_catching_up_counts_for_a_later_command_until_it_says_otherwise() {
    let mut quorum = Quorum::new("a", 0);
    let without_vote = quorum.ballot(None, true);
    for second in 0..3 {
        quorum.observe("a".into(), without_vote, Position(second as u64), second * 1000);
    }
    quorum.observe("b".into(), without_vote, Position(5), 3000);
    assert_eq!(quorum.confirmed(Position(10), false), Some(Position(5)));
    quorum.observe("b".into(), without_vote, Position(11), 60_000);
    assert_eq!(quorum.confirmed(Position(10), false), Some(Position(10)));
}

#[test]
fn senders_that_were_elected_apart_settle_on_one() {
    let mut agents = ["a", "b"].map(|name| (name, Quorum::new(name, 0)));
    for second in 0..20 {
        for index in [0, 1] {
            let name = agents[index].0;
            let ballot = agents[index].1.ballot(None, true);
            for (_, quorum) in agents.iter_mut().filter(|(agent, _)| *agent == name || second > 5) {
                quorum.observe(name.into(), ballot, Position(0), second * 1000);
            }
        }
        let senders = agents.iter().filter(|(_, quorum)| quorum.is_sender()).count();
        assert!(second != 5 || senders == 2);
        assert!(second < 15 || senders == 1, "{agents:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_honored_and_the_wait_is_reported_with_few_ballots() {
    let engine = Engine::with_endpoint(&[1]).await;
    let delay = Duration::from_secs(300);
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
async fn a_paused_backlog_waits() {
    let engine = Engine::with_endpoint(&[1]).await;
    engine.endpoint.lock().is_paused = true;
    let causes = engine.propose_many(3).await;
    wait(10).await;
    engine.assert_idle().await;
    assert!(engine.posted().is_empty() && engine.agents[0].subscriptions.state().has_backlog());

    engine.endpoint.lock().is_paused = false;
    wait(5).await;
    assert_eq!(engine.posted(), causes);
    assert!(!engine.agents[0].subscriptions.state().has_backlog());
}

#[tokio::test(start_paused = true)]
async fn the_event_of_a_second_delivery_comes_from_an_agent_that_had_the_first() {
    let [twice, once] = [true, false].map(|redelivers| Application { redelivers, ..Application::default() });
    let engine =
        Engine::with_settings(settings(json!({"statuses": [[200, 200]]})), &[twice, twice, once]).await;
    let causes = engine.propose_many(2).await;
    wait(10).await;
    engine.assert_idle().await;
    assert_eq!((engine.accepted(), engine.agents[0].report().refused), (causes, 0));
}

#[tokio::test(start_paused = true)]
async fn a_command_that_every_agent_delivered_twice_is_listed_and_can_be_sent() {
    for agents in 1..=2 {
        let applications = vec![Application { redelivers: true, ..Application::default() }; agents];
        let engine = Engine::with_settings(settings(json!({"statuses": [[200, 200]]})), &applications).await;
        let cause = engine.propose().await;
        wait(30).await;
        engine.assert_idle().await;
        let refused = engine.list().await.refused;
        assert!(refused[0].cause == cause && refused[0].excerpt.contains("delivered twice"), "{refused:?}");
        assert_eq!(engine.posted(), []);

        engine.submit(Action::Resend(vec![1])).await.unwrap();
        wait(5).await;
        assert_eq!(engine.accepted(), [cause]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_events_for_one_class_keep_their_order_across_subscriptions() {
    let to = |path: &str| json!({"class": "billing", "pathPrefix": path});
    let subscriptions =
        json!({"open": to("/open"), "close": to("/close"), "both": to("/"), "idle": to("/idle")});
    let settings = class_settings(PROTOCOL_LEVEL, subscriptions, 0);
    let engine = Engine::with_settings(settings, &[Application::default(); 2]).await;
    let mut expected = Vec::new();
    // More than one batch for some of the subscriptions.
    for account in 0..600 {
        let cause = engine.post(if account % 5 == 0 { "/close" } else { "/open" }).await;
        expected.extend([cause.to_string(), cause.to_string()]);
    }
    wait(60).await;
    engine.assert_idle().await;

    let mut ledger = Ledger::default();
    let mut causes = Vec::new();
    let mut reader = engine.log.read(Position(0)).await.unwrap();
    while let entries @ [_, ..] = &reader.next(Duration::from_secs(1)).await.unwrap().entries[..] {
        let commands = entries.iter().filter_map(|stored| ledger.observe(&stored.entry)?.delivery);
        causes.extend(commands.map(|(_, command)| command.extensions["decreeposition"].clone()));
    }
    assert_eq!(causes, expected);
}

#[tokio::test(start_paused = true)]
async fn a_reset_of_the_digests_is_reached_behind_a_full_queue() {
    let applications = [1, 2].map(|answer| Application { answer, padding: 900_000, redelivers: false });
    let engine = Engine::with_settings(settings(json!({})), &applications).await;
    let causes = engine.propose_many(50).await;
    wait(60).await;
    assert!(engine.posted().is_empty() && engine.agents[0].subscriptions.state().pending.is_full());

    let reset = class_settings(PROTOCOL_LEVEL, json!({NAME: {}}), 1);
    engine.log.append(&NewEntry::Control(reset)).await.unwrap();
    wait(60).await;
    engine.assert_idle().await;
    assert_eq!(engine.posted(), causes);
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
    for _ in 0..3 {
        engine.add_agent(1, cause.next());
    }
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
