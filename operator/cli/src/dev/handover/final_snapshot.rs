//! Drains the sidecars while their applications still run, so that the next run's revision has nothing to replay.

use std::time::Duration;

use decree_sidecar::server::api::{Clients, request_drain};
use decree_wire::rollout::Role;
use futures::future::join_all;
use tokio::time::sleep;

use crate::dev::class::{Class, Statuses, latest_report};

/// How long the first run with handovers may take to record its revision after it is ready.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the monitor may take to show the result of a drain.
const STATUS_DELAY: Duration = Duration::from_secs(2);

/// The monitor must keep publishing the statuses.
pub(in crate::dev) async fn save(classes: &[Class<'_>]) {
    join_all(classes.iter().filter(|class| class.launch.rollout.is_some()).map(save_class)).await;
}

async fn save_class(class: &Class<'_>) {
    if !has_majority(class) {
        return;
    }
    let claimed = class.wait(CLAIM_TIMEOUT, |all| latest_report(all)?.active.revision.clone()).await;
    if claimed.is_none() || !has_role(&class.statuses.borrow(), Role::Active) {
        return;
    }
    class.announce("saving a snapshot for the next run (Ctrl-C to cancel)");
    let limit = class.launch.termination_grace();
    let drain = async {
        let copies = class.agents.iter().filter(|agent| !agent.is_spare());
        // The statuses tell the result.
        join_all(
            copies.map(|agent| async move { request_drain(&agent.socket(), limit, Clients::Stopped).await }),
        )
        .await;
        sleep(STATUS_DELAY).await;
    };
    let ended = |all: &Statuses| (is_saved(all) || !has_majority(class)).then(|| is_saved(all));
    let saved = tokio::select! {
        saved = class.wait(limit, ended) => saved,
        () = drain => None,
    };
    class.code.has_final_snapshot.set(saved == Some(true));
    class.announce(if saved == Some(true) {
        "saved the snapshot"
    } else {
        "no snapshot was saved, so the next run replays the last commands. Start it with the same code, and send \
         SIGHUP after you edit."
    });
}

/// Whether enough applications run to agree on a state.
fn has_majority(class: &Class<'_>) -> bool {
    let copies = || class.agents.iter().filter(|agent| !agent.is_spare());
    copies().filter(|agent| !agent.is_starting.get()).count() * 2 > copies().count()
}

fn has_role(statuses: &Statuses, role: Role) -> bool {
    statuses.iter().flatten().flat_map(|status| &status.rollout).any(|report| report.role == role)
}

/// Only the final snapshot retires an agent of the active revision.
fn is_saved(statuses: &Statuses) -> bool {
    let mut reports = statuses.iter().flatten().flat_map(|status| &status.rollout);
    reports.any(|report| {
        report.role == Role::Retired && report.active.revision.as_ref() == Some(&report.revision)
    })
}
