//! Connects the features to the replica.

use std::sync::Arc;

use decree_wire::document::streams::StreamLimits;
use decree_wire::document::{Class, StateCheck};
use decree_wire::file_state::{VOLUME, implies_under_load};
use decree_wire::position::Position;
use tokio::sync::watch;

use crate::agent::Agent;
use crate::app::http::HttpApp;
use crate::config::Locations;
use crate::features::backtest::OutcomeFile;
use crate::features::calls::Calls;
use crate::features::event_wiring;
use crate::hook::Installed;
use crate::log::Log;
use crate::replica::ports::hook::HookAccess;
use crate::replica::ports::snapshots::SnapshotAccess;
use crate::replica::{FileChecker, Options, StateChecker, Streams, Wiring};

/// Channels for the settings of the replica's checks and limits.
#[derive(Debug, Default)]
pub(super) struct LiveChecks {
    state_check: watch::Sender<Option<StateCheck>>,
    files_under_load: watch::Sender<bool>,
    stream_limits: watch::Sender<StreamLimits>,
    accepted: watch::Sender<Option<Position>>,
    reports_only: watch::Sender<bool>,
}

impl LiveChecks {
    pub(super) fn update(&self, agent: &Agent, class: &Class) {
        let document = agent.features().document();
        let of_files = document
            .file_checks
            .get(&class.name)
            .map(|&every_ms| StateCheck { path: VOLUME.into(), every_ms });
        let implied = of_files.as_ref().is_some_and(|check| implies_under_load(check.every_ms));
        self.files_under_load
            .send_replace(*document.file_checks_under_load.get(&class.name).unwrap_or(&implied));
        // The purpose of a backtest is to find differences.
        self.reports_only
            .send_replace(document.backtest.is_some() || document.report_divergence.contains(&class.name));
        self.state_check.send_replace(of_files.or_else(|| class.state_check.clone()));
        self.stream_limits.send_replace(document.streams.get(&class.name).copied().unwrap_or_default());
        self.accepted.send_replace(document.accept_replay);
    }
}

pub(super) fn wire(
    agent: &Agent,
    class: &Class,
    locations: &Locations,
    log: &Arc<dyn Log>,
    app: &Arc<HttpApp>,
    checks: &LiveChecks,
) -> Wiring {
    let features = agent.features();
    let document = features.document();
    let pod = agent.pod();
    let calls = features.calls.get_or_init(|| {
        Calls::new(log.clone(), pod.name.clone(), class.name.clone(), agent.buffers().clone())
    });
    let limits = checks.stream_limits.subscribe();
    let streams =
        Arc::new(Streams::new(log.clone(), pod.name.clone(), class.name.clone(), limits, calls.clone()));
    app.limit_streams(streams.clone());
    agent.probe().follow_replays(app);
    let files = locations
        .volume
        .clone()
        .map(|root| FileChecker::new(root, features.snapshots.clone(), checks.files_under_load.subscribe()));
    let mut wiring = Wiring {
        options: Options {
            agent: pod.name.clone(),
            backtest: document.backtest.clone(),
            order_file: document.order_file.clone(),
            restore_before: document.restore_before,
            starts_now: document.start_now.contains(&class.name),
            // On Kubernetes, the operator knows from the pod's volumes.
            is_state_undeclared: document.group.as_ref().is_some_and(|group| group.fixed.is_some())
                && !locations.state_in_memory
                && locations.volume.is_none(),
            scale: features.scale.clone(),
            buffers: agent.buffers().clone(),
        },
        calls: Some(calls.clone()),
        snapshots: Some(SnapshotAccess {
            snapshots: features.snapshots.clone(),
            app: app.clone(),
            calls: calls.clone(),
            streams: Some(streams),
            volume: locations.volume.clone(),
        }),
        hook: Installed::find(&locations.run).map(|installed| HookAccess {
            hook: app.clone(),
            file: installed.worker_file(),
            table: installed.table_file(),
            blocked: installed.blocked_file(),
            status: installed.status_directory(),
            clock: app.replay_clock(),
            has_volume: locations.volume.is_some(),
        }),
        seeded_hook: Installed::find(&locations.run),
        state_checker: Some(StateChecker::new(app.clone(), checks.state_check.subscribe()).with_files(files)),
        accepted_replay: Some(checks.accepted.subscribe()),
        reports_only: Some(checks.reports_only.subscribe()),
        ..event_wiring(&features.events, &features.subscriptions)
    };
    // A backtest takes no part in handovers, because its purpose is to apply the commands of another revision.
    if let Some(backtest) = document.backtest.clone() {
        let budget = calls.start_backtest(document.live_calls.clone().unwrap_or_default());
        OutcomeFile::new(backtest, budget, document.whole_outcome).attach(&mut wiring);
    } else {
        let snapshots = features.snapshots.clone();
        wiring.admission =
            Some(features.handover.open(pod, class, locations.replicate, log.clone(), snapshots));
        features.handover.configure(&features.document());
    }
    wiring
}
