//! What becomes of the events that an endpoint does not accept, and what people can do about them.

use decree_wire::position::Position;
use decree_wire::subscription::{Action, Request};
use serde_json::json;

use super::engine::{Application, Engine, NAME, class_settings, wait};
use crate::features::subscriptions::Response;
use crate::features::subscriptions::requests::Accepted;
use crate::log::Log;

async fn engine() -> Engine {
    Engine::start(json!({}), &[1, 1, 1]).await
}

fn refuse(engine: &Engine, causes: &[Position], status: u16) {
    engine.endpoint.lock().statuses.extend(causes.iter().map(|cause| (*cause, status)));
}

/// Proposes commands whose events wait until the endpoint is no longer paused.
async fn queue(engine: &Engine, count: usize) -> Vec<Position> {
    engine.endpoint.lock().is_paused = true;
    let causes = engine.propose_many(count).await;
    wait(5).await;
    causes
}

async fn send(engine: &Engine, seconds: u64) {
    engine.endpoint.lock().is_paused = false;
    wait(seconds).await;
}

fn unsent_from(engine: &Engine) -> Option<Position> {
    engine.agents[0].subscriptions.state().ledger.unsent_from()
}

/// An engine whose endpoint refuses every event and has received one, and that event's cause.
async fn with_tentative_refusal() -> (Engine, Position) {
    let engine = engine().await;
    engine.endpoint.lock().status = Some(400);
    let cause = engine.propose().await;
    wait(10).await;
    assert_eq!(engine.agents[0].report().tentative_refusal, Some(1));
    (engine, cause)
}

async fn refused(engine: &Engine) -> Vec<u64> {
    engine.list().await.refused.iter().rev().map(|event| event.number).collect()
}

#[tokio::test(start_paused = true)]
async fn a_status_that_blames_one_event_passes_over_it_and_any_other_is_retried() {
    for (statuses, attempts, is_refused) in [
        (&[400][..], 1, true),
        (&[413], 1, true),
        (&[415], 1, true),
        (&[422], 1, true),
        (&[431], 1, true),
        (&[301, 307, 401, 404, 500], 6, false),
        (&[504, 409], 3, false),
        (&[409, 409, 409], 4, false),
        (&[409], 2, false),
    ] {
        let engine = Engine::with_endpoint(&[1]).await;
        engine.respond(statuses, None);
        let causes = engine.propose_many(2).await;
        wait(20).await;
        engine.assert_idle().await;
        assert_eq!(engine.posted(), [vec![causes[0]; attempts], vec![causes[1]]].concat(), "{statuses:?}");
        let last = engine.agents[0].report().last_refusal.map(|refusal| (refusal.cause, refusal.status));
        assert_eq!(last, is_refused.then_some((causes[0], statuses[0])), "{statuses:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_refuses_every_event_gets_all_in_order_once_it_accepts_them() {
    let mut engine = engine().await;
    engine.endpoint.lock().status = Some(400);
    let mut causes = Vec::new();
    for _ in 0..5 {
        causes.push(engine.propose().await);
        wait(100).await;
    }
    let report = engine.agents[0].report();
    assert_eq!((report.backlog, report.refused, report.last_refusal), (5, 0, None));
    assert!(report.problem.unwrap().contains("refuses every event, with 400"));
    assert_eq!(engine.list().await.waiting[0].excerpt, "because of 400");

    // Neither a trim nor a new sender loses the first event, which was passed over at first.
    engine.log.trim(unsent_from(&engine).unwrap()).await.unwrap();
    engine.agents.remove(0);
    wait(100).await;
    engine.endpoint.lock().status = None;
    wait(40).await;
    engine.assert_idle().await;
    assert_eq!((engine.accepted(), refused(&engine).await), (causes, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_trim_between_two_refusals_loses_neither_event() {
    let (mut engine, first) = with_tentative_refusal().await;
    engine.log.trim(unsent_from(&engine).unwrap_or(engine.head().await)).await.unwrap();
    engine.agents.remove(0);
    let second = engine.propose().await;
    wait(100).await;
    engine.endpoint.lock().status = None;
    wait(40).await;
    assert_eq!((engine.accepted(), unsent_from(&engine)), (vec![first, second], None));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_event_or_a_refused_resend_lets_the_trim_pass_a_refusal() {
    for resends in [false, true] {
        let (engine, _) = with_tentative_refusal().await;
        assert!(unsent_from(&engine).is_some());
        if resends {
            engine.submit(Action::Resend(vec![1])).await.unwrap();
        } else {
            engine.endpoint.lock().status = None;
            engine.propose().await;
        }
        wait(10).await;
        assert_eq!((unsent_from(&engine), refused(&engine).await), (None, vec![1]), "resends: {resends}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_tentative_refusal_that_an_earlier_release_has_trimmed_holds_nothing_back() {
    let (engine, _) = with_tentative_refusal().await;
    engine.log.trim(engine.head().await).await.unwrap();
    wait(70).await;
    assert_eq!((unsent_from(&engine), refused(&engine).await), (None, vec![1]));
    engine.assert_idle().await;
}

#[tokio::test(start_paused = true)]
async fn a_run_of_bad_events_is_passed_over_once_a_later_one_is_accepted() {
    let engine = engine().await;
    let causes = queue(&engine, 23).await;
    refuse(&engine, &causes[1..21], 422);
    send(&engine, 30).await;
    engine.assert_idle().await;
    assert_eq!(engine.accepted(), [causes[0], causes[21], causes[22]]);
    assert_eq!(refused(&engine).await, Vec::from_iter(2..=21));
    assert_eq!(engine.agents[1].report().refused, 20);
}

#[tokio::test(start_paused = true)]
async fn events_that_were_refused_just_before_a_fix_get_another_attempt() {
    let engine = engine().await;
    let causes = queue(&engine, 3).await;
    // The first twice and the second once. The second is then accepted as a probe.
    engine.respond(&[400, 400, 400], None);
    send(&engine, 10).await;
    assert_eq!(engine.accepted(), [causes[1], causes[0], causes[2]]);
    assert!(refused(&engine).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lasting_conflict_is_listed_as_possibly_delivered_and_is_retried_again_in_a_resend() {
    let engine = engine().await;
    let causes = queue(&engine, 2).await;
    refuse(&engine, &causes[..1], 409);
    send(&engine, 55).await;
    assert_eq!((engine.accepted(), engine.list().await.backlog), (vec![], 2));
    wait(35).await;
    assert_eq!(engine.accepted(), [causes[1]]);
    assert_eq!(engine.list().await.refused[0].reason.as_deref(), Some("status 409, possibly delivered"));

    engine.submit(Action::Resend(vec![1])).await.unwrap();
    wait(90).await;
    assert_eq!(refused(&engine).await, [1]);

    engine.endpoint.lock().statuses.clear();
    engine.respond(&[409, 409], None);
    engine.submit(Action::Resend(vec![1])).await.unwrap();
    wait(5).await;
    assert_eq!((engine.accepted(), refused(&engine).await), (vec![causes[1], causes[0]], vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_is_locked_for_long_gets_all_events_in_order() {
    let engine = engine().await;
    engine.endpoint.lock().status = Some(409);
    let causes = engine.propose_many(4).await;
    wait(600).await;
    assert!(engine.agents[0].report().problem.unwrap().contains("refuses every event, with 409"));
    engine.endpoint.lock().status = None;
    wait(40).await;
    assert_eq!((engine.accepted(), refused(&engine).await), (causes, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_run_of_conflicts_does_not_take_a_retry_period_for_each_event() {
    let engine = engine().await;
    let causes = queue(&engine, 32).await;
    refuse(&engine, &causes[..30], 409);
    send(&engine, 300).await;
    assert_eq!(engine.accepted(), causes[30..]);
    assert_eq!(refused(&engine).await, Vec::from_iter(1..=30));
}

#[tokio::test(start_paused = true)]
async fn a_probe_with_a_short_conflict_is_neither_delivered_nor_overtaken() {
    let engine = engine().await;
    let causes = queue(&engine, 4).await;
    refuse(&engine, &causes[..2], 422);
    refuse(&engine, &causes[2..3], 409);
    send(&engine, 20).await;
    engine.endpoint.lock().statuses.remove(&causes[2]);
    wait(40).await;
    assert_eq!((engine.accepted(), refused(&engine).await), (causes[2..].to_vec(), vec![1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_stop_keeps_the_backlog_across_senders_until_it_is_resumed() {
    for status in [410, 302, 303] {
        let mut engine = engine().await;
        let location = (status < 400).then(|| "/login".to_owned());
        engine.endpoint.lock().responses.push_back(Response { status, location, ..Response::default() });
        let causes = engine.propose_many(2).await;
        wait(10).await;
        engine.agents.remove(0);
        engine.add_agent(1, Position(0));
        wait(20).await;
        let head = engine.head().await;
        wait(600).await;
        assert_eq!((engine.posted(), engine.head().await), (vec![causes[0]], head));
        let report = engine.agents[0].report();
        assert!(report.stopped && report.backlog == 2, "{report:?}");
        assert_eq!(report.problem.unwrap().contains("a redirect to /login"), status < 400);

        assert_eq!(engine.submit(Action::Resume).await.unwrap().events, 2);
        wait(30).await;
        engine.assert_idle().await;
        assert_eq!(engine.accepted(), causes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_skipped_event_is_listed_and_keeps_its_id_when_it_is_sent_again() {
    let engine = engine().await;
    let causes = queue(&engine, 2).await;
    refuse(&engine, &causes[..1], 500);
    send(&engine, 100).await;
    assert_eq!(engine.agents[0].report().next_event, Some(1));
    assert!(engine.submit(Action::Skip(2)).await.unwrap_err().to_string().contains("that is 1"));
    engine.submit(Action::Skip(1)).await.unwrap();
    wait(2).await;
    assert_eq!(engine.accepted(), [causes[1]]);
    let skipped = engine.list().await.refused.remove(0);
    assert_eq!((skipped.reason.as_deref(), skipped.excerpt.as_str()), (Some("skipped"), "because of 500"));
    engine.assert_idle().await;

    engine.endpoint.lock().statuses.clear();
    engine.submit(Action::Resend(vec![])).await.unwrap();
    wait(5).await;
    engine.assert_idle().await;
    assert_eq!((engine.accepted(), refused(&engine).await), (vec![causes[1], causes[0]], vec![]));
    let endpoint = engine.endpoint.lock();
    assert_eq!(endpoint.requests[0].1, endpoint.requests.last().unwrap().1);
}

#[tokio::test(start_paused = true)]
async fn a_resend_leaves_out_trimmed_events_and_lists_those_that_are_refused_again() {
    let engine = engine().await;
    let mut causes = Vec::new();
    for _ in 0..3 {
        let pair = queue(&engine, 2).await;
        refuse(&engine, &pair[..1], 400);
        send(&engine, 5).await;
        causes.push(pair[0]);
    }
    engine.log.trim(causes[1]).await.unwrap();
    assert!(engine.submit(Action::Resend(vec![1])).await.unwrap_err().to_string().contains("no longer has"));
    assert!(engine.submit(Action::Resend(vec![2])).await.unwrap_err().to_string().contains("not listed"));
    engine.endpoint.lock().statuses.remove(&causes[2]);
    assert_eq!(engine.submit(Action::Resend(vec![])).await.unwrap(), Accepted { events: 2, trimmed: 1 });
    wait(5).await;
    engine.assert_idle().await;
    assert_eq!(engine.accepted().last(), Some(&causes[2]));
    let listed = engine.list().await.refused;
    assert_eq!(
        Vec::from_iter(listed.iter().map(|event| (event.number, event.can_resend))),
        [(3, true), (1, false)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_configured_request_acts_once_for_each_number() {
    let mut engine = engine().await;
    engine.endpoint.lock().status = Some(400);
    let cause = engine.propose().await;
    wait(5).await;
    for (request, posts) in
        [("1 resend pay all", 2), ("1 resend pay 1", 2), ("2 resend pay 1", 3), ("1 resend pay all", 3)]
    {
        engine.endpoint.lock().request = Some(Request::parse(request).unwrap().1);
        wait(10).await;
        engine.agents.clear();
        engine.add_agent(1, Position(0));
        wait(20).await;
        engine.assert_idle().await;
        assert_eq!(engine.posted(), vec![cause; posts], "{request}");
    }
    engine.endpoint.lock().request = Some(Request::parse("3 skip pay 1").unwrap().1);
    wait(5).await;
    assert_eq!(engine.agents[0].report().last_request.unwrap().error.unwrap(), "no event is waiting");
}

#[tokio::test(start_paused = true)]
async fn below_the_level_an_event_is_passed_over_only_after_a_later_one_is_accepted_and_a_410_is_retried() {
    let settings = class_settings(15, json!({NAME: {}}), 0);
    let engine = Engine::with_settings(settings, &[Application::default()]).await;
    engine.endpoint.lock().status = Some(400);
    let causes = engine.propose_many(4).await;
    wait(100).await;
    assert!(engine.submit(Action::Skip(2)).await.unwrap_err().to_string().contains("protocol level 16"));
    for status in [Some(410), None] {
        engine.endpoint.lock().status = status;
        wait(40).await;
    }
    assert_eq!((engine.accepted(), engine.agents[0].report().refused), (causes, 0));

    let later = queue(&engine, 2).await;
    refuse(&engine, &later[..1], 422);
    send(&engine, 10).await;
    assert_eq!((&engine.accepted()[4..], engine.agents[0].report().refused), (&later[1..], 1));
}
