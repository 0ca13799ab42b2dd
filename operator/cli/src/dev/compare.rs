//! Finds differences between the copies, and reports them with the flag that would help.
//!
//! ```text
//!   commands ─────────────────┐
//!   relay ─▶ reads ─▶ sample ─┼─▶ difference ─▶ report, with advice
//!            state ─▶ sample ─┤
//!            files ─▶ rows ───┘
//! ```
//!
//! `replayed` repeats the comparison of commands and state with fresh copies.

use futures::FutureExt;
use tokio::sync::watch;

use super::agent::Agent;
use super::class::{Statuses, last_resync};
use super::configuration::Launch;

mod advice;
mod cause;
mod commands;
mod files;
mod pattern;
pub(super) mod reads;
pub(super) mod replayed;
mod report;
mod rounding;
pub(super) mod sample;
mod state;
pub(super) mod swap;

pub(super) use cause::REPLAY_CAUSES;
use cause::Trial;
use report::Reports;

/// Runs until dropped. `queue` has the reads to compare.
pub(super) async fn run(
    agents: &[Agent],
    launch: &Launch,
    queue: reads::Queue,
    mut statuses: watch::Receiver<Statuses>,
) {
    drop(statuses.wait_for(|all| !sample::ready(agents, all).is_empty()).await);
    let class = &launch.settings;
    let reports = Reports::new(agents, launch, Trial::Live).await;
    tokio::join!(
        commands::run(agents, launch, statuses.clone(), &reports),
        reads::run(agents, class, queue, statuses.clone(), &reports),
        compare_states(agents, launch, statuses.clone(), &reports),
    );
    std::future::pending().await
}

/// The position at which two copies' last state checks differ.
pub(super) fn differing_state_check(agents: &[Agent], statuses: &Statuses) -> Option<u64> {
    state::first_difference(agents, statuses).map(|[(_, state), _]| state.position.0)
}

/// Compares the state checks. After each resync, it starts over, and lets every kind of difference be reported again.
async fn compare_states(
    agents: &[Agent],
    launch: &Launch,
    mut statuses: watch::Receiver<Statuses>,
    reports: &Reports,
) {
    let mut known = last_resync(&statuses.borrow());
    loop {
        let watched = statuses.clone();
        let comparison = async {
            match launch.compares_files {
                true => files::run(agents, launch, watched, reports, true).await,
                false => state::run(agents, &launch.settings, watched, reports).await,
            }
        };
        let resync = async { last_resync(&statuses.wait_for(|all| last_resync(all) > known).await.ok()?) };
        let resynced = tokio::select! {
            resynced = resync => resynced,
            never = comparison.then(|()| std::future::pending()) => never,
        };
        if resynced.is_none() {
            return;
        }
        known = resynced;
        reports.forget_differences();
    }
}
