//! The queue in front of a real replica, on paused time.

use std::convert::Infallible;

use async_trait::async_trait;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::probe::Restart;
use futures::future::join_all;
use tokio::time::sleep;

use super::*;
use crate::app::instance::scripted::ScriptedDetector;
use crate::app::scripted::{ScriptedApp, ScriptedResponse};
use crate::log::NewEntry;
use crate::log::memory::MemoryLog;
use crate::replica::{Config, Replica, Wiring};
use crate::util::test_settings;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `test` with an application that is known to take `delivery` for each command.
async fn with_proposer(delivery: Duration, test: impl AsyncFnOnce(&Proposer)) {
    let settings = test_settings::settings(&["a"]);
    let engine = settings.engine.clone();
    let log = Arc::new(MemoryLog::new());
    log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    let state = tempfile::tempdir().unwrap();
    let config = Config {
        engine: engine.clone(),
        cluster: watch::channel("c".into()).1,
        class: "a".into(),
        version: 1,
        replicates: false,
        batch: None,
        restart: Restart::Container,
        pod: String::new(),
        state: state.path().to_owned(),
        expected: watch::channel(log.incarnation().await.ok()).1,
        skips: watch::channel(Default::default()).1,
    };
    let app = Arc::new(ScriptedApp::default());
    app.then(vec![ScriptedResponse::Late(200, delivery); MAX_PENDING]);
    let (replica, handle) =
        Replica::open(config, log.clone(), app, Arc::new(ScriptedDetector::new(1)), Wiring::default())
            .unwrap();
    let speed = Speed::default();
    speed.record(delivery);
    let proposer = Proposer::new(engine, 1, log, handle, Metrics::default(), CancellationToken::new())
        .with_queue(watch::channel(Some(Overload::default())).1, 1, speed);
    tokio::select! {
        ended = Box::pin(replica.run(CancellationToken::new())) => panic!("the replica ended: {ended:?}"),
        () = Box::pin(test(&proposer)) => {}
    }
}

async fn propose(
    proposer: &Proposer,
    has_default_wait: bool,
    enrich: Option<&mut dyn Enrich<Error = Infallible>>,
) -> Result<ProposalResponse, Error> {
    let proxied = &mut Proxied { has_default_wait, ..Proxied::default() };
    let wait = Wait::Applied(DEFAULT_WAIT);
    let result =
        Box::pin(proposer.propose_up_to(MAX_PAYLOAD, Command::default(), wait, proxied, enrich)).await;
    result.map_err(|Failure::Proposal(error)| error)
}

#[tokio::test(start_paused = true)]
async fn recorded_calls_extend_only_the_default_wait_of_a_queued_request() {
    with_proposer(60 * SECOND, async |proposer| {
        let turns = join_all((0..4).map(|_| propose(proposer, true, None)));
        let exact = async {
            sleep(5 * SECOND).await;
            let refused = propose(proposer, false, None).await;
            assert!(matches!(refused, Err(Error::Busy { .. })), "{refused:?}");
            assert_eq!(proposer.queued(), 2, "these have outlasted the default wait");
        };
        let calls = async {
            for _ in 0..24 {
                sleep(10 * SECOND).await;
                proposer.renewals.record(proposer.next());
            }
        };
        let (turns, (), ()) = tokio::join!(turns, exact, calls);
        assert!(turns.iter().all(Result::is_ok), "{turns:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_long_delivery_keeps_only_a_client_with_the_default_wait() {
    with_proposer(100 * SECOND, async |proposer| {
        assert!(propose(proposer, true, None).await.unwrap().outcome.is_some());
        let late = propose(proposer, false, None).await;
        assert!(matches!(late, Err(Error::NotApplied { .. })), "{late:?}");
    })
    .await;
}

struct SlowModel;

#[async_trait]
impl Enrich for SlowModel {
    type Error = Infallible;

    async fn enrich(&mut self, _: &mut Command) -> Result<(), Infallible> {
        sleep(2 * SECOND).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_of_enriched_requests_drains_below_the_capacity() {
    with_proposer(SECOND / 4, async |proposer| {
        let burst = join_all((0..12).map(|_| propose(proposer, true, None)));
        let steady = join_all((1..=200_u32).map(|n| async move {
            sleep(n * Duration::from_millis(320)).await;
            let started = Instant::now();
            propose(proposer, true, Some(&mut SlowModel)).await.unwrap();
            started.elapsed()
        }));
        let (_, waits) = tokio::join!(burst, steady);
        assert!(waits[0] > 3 * SECOND && waits[180..].iter().all(|wait| *wait < 3 * SECOND), "{waits:?}");
    })
    .await;
}
