//! Settings that change what a status means or what the digest covers apply from their position, and a command that
//! is refused for too long can be skipped.

use std::time::Duration;

use decree_sidecar::agent::readiness::serving_blocker;
use decree_sidecar::app::HealthError;
use decree_sidecar::app::scripted::ScriptedResponse::Answer;
use decree_sidecar::replica::{ApplicationHealth, Resolution};
use decree_wire::control::Control;
use decree_wire::document::skips::{Place, Withheld};
use decree_wire::heartbeat::{Refused, State};
use decree_wire::position::Incarnation;
use decree_wire::settings::ClassSettings;

use crate::support::agent::{World, settings};

fn with(change: impl FnOnce(&mut ClassSettings)) -> Control {
    let mut settings = settings();
    change(settings.classes.get_mut("opa").unwrap());
    Control::Settings(settings)
}

#[tokio::test(start_paused = true)]
async fn a_final_status_is_an_outcome_only_after_its_settings_entry() {
    let world = World::new().await;
    let before = world.command("a", "1").await;
    world.control(with(|class| class.final_statuses = vec![429])).await;
    let after = world.command("b", "2").await;
    world.app.then([Answer(429, ""), Answer(200, ""), Answer(503, ""), Answer(429, "no quota")]);
    let agent = world.start();
    for (position, status) in [(before, 200), (after, 429)] {
        let result = agent.handle.resolved(position).await.unwrap();
        assert!(matches!(&result, Resolution::Applied { outcome } if outcome.status == status), "{result:?}");
    }
    assert_eq!(world.app.positions(), [1, 1, 3, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_refusal_is_reported_and_can_be_skipped_while_reads_continue() {
    let world = World::new().await;
    world.app.then((0..1000).map(|_| Answer(429, "")));
    let agent = world.start();
    agent.until(|progress| progress.reached).await;
    let position = world.command("a", "1").await;
    let progress = agent.until(|progress| progress.refused.is_some()).await;
    assert_eq!(progress.refused, Some(Refused { position, counted: false }));
    let ApplicationHealth::Refusing(trouble) = &progress.application else { panic!("{progress:?}") };
    assert!(trouble.message.contains("skip it") && trouble.message.contains("finalStatuses"), "{trouble:?}");

    let place = Place { log: Incarnation("memory-1".into()), position };
    let hold = Withheld { place: place.clone(), asked: 1, released: false, of_itself: false };
    world.skips.send_modify(|skips| skips.withheld = Some(hold));
    let held = agent.until(|progress| progress.state == State::Halted && progress.withheld.is_some()).await;
    assert_eq!((held.withheld.unwrap().applied, serving_blocker(&held)), (false, None));
    world.skips.send_modify(|skips| (skips.withheld, skips.skipped) = (None, vec![place]));
    let progress = agent.at(position).await;
    assert_eq!((progress.state, progress.refused), (State::Running, None));
    assert_eq!(agent.handle.resolved(position).await.unwrap(), Resolution::Skipped { of: position });
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_count_toward_an_overdue_refusal() {
    let world = World::new().await;
    world.app.set_health_error(Some(HealthError::Unhealthy { detail: "starting".into() }));
    world.app.then((0..1000).map(|_| Answer(429, "")));
    let agent = world.start();
    world.command("a", "1").await;
    tokio::time::sleep(Duration::from_secs(300)).await;
    world.app.set_health_error(None);
    assert_eq!(agent.until(|progress| progress.counts.retries == 3).await.refused, None);
}

#[tokio::test(start_paused = true)]
async fn a_higher_generation_restarts_the_digest_and_a_lower_one_does_not() {
    let mut digests = Vec::new();
    for body in ["one", "other"] {
        let world = World::new().await;
        world.app.then([Answer(200, body), Answer(200, "same"), Answer(200, body)]);
        let agent = world.start();
        let mut at = vec![agent.at(world.command("a", "1").await).await.digest];
        world.control(with(|class| class.digest_generation = 2)).await;
        at.push(agent.at(world.command("b", "2").await).await.digest);
        world.command("c", "3").await;
        world.control(with(|class| class.digest_generation = 0)).await;
        let progress = agent.at(world.control(with(|class| class.digest_generation = 2)).await).await;
        assert_eq!(progress.digest_generation, 2);
        at.push(progress.digest);
        digests.push(at);
    }
    let equal: Vec<bool> = digests[0].iter().zip(&digests[1]).map(|(a, b)| a == b).collect();
    assert_eq!(equal, [false, true, false]);
}
