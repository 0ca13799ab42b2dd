//! What becomes of a call that is not among those of the other replicas, from generator 8 on.
//!
//! By the rule of [`lane`], such a replica cannot claim its call. It waits until another has finished the command, and is
//! then refused. There are two exceptions. An equal call by another task gets that task's response, and a GET that only a
//! new process makes goes direct.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Calls;
use super::command::{self, CommandCalls, Error, PendingCall};
use crate::protocol::call_request::{RequestHash, lane};
use crate::protocol::calls::records::CommandRecords;
use crate::protocol::note::CallId;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long this replica's own task has to make a call, before another task's equal call takes its response.
const ALIAS_DELAY: Duration = Duration::from_secs(3);
/// How long a differing call waits while no replica works on a call of the command. All others may be gone.
pub(super) const DIFFERENCE_TIMEOUT: Duration = Duration::from_secs(60);

impl Calls {
    /// The calls of `command` that some replica has begun.
    fn recorded_calls(&self, command: &CommandCalls) -> Vec<CallId> {
        if let Some(stored) = &command.stored {
            return stored.keys().cloned().collect();
        }
        let claimed = |records: &CommandRecords| Some(records.claimed().cloned().collect());
        self.lookahead.pin(command.position).get(claimed).unwrap_or_default()
    }

    /// Those in the lane of `id` that this replica has not made.
    fn missed_calls(&self, command: &CommandCalls, id: &CallId) -> Vec<CallId> {
        let mut calls = self.recorded_calls(command);
        calls.retain(|other| lane::of(&other.hash) == lane::of(&id.hash) && !command.has_made(other));
        calls
    }

    /// Completes if the call `id` should stop waiting for a claim that it cannot get.
    pub(super) async fn give_up(&self, command: &CommandCalls, id: &CallId) {
        let records = self.lookahead.pin(command.position);
        let mut blocked = (Instant::now(), None);
        loop {
            sleep(CHECK_INTERVAL).await;
            if records.get(|records| records.claim(id).map(drop)).is_some() {
                return std::future::pending().await;
            }
            let last_note = records.get(|records| records.last_call_note);
            if self.missed_calls(command, id).is_empty() || last_note != blocked.1 {
                blocked = (Instant::now(), last_note);
            }
            let has_alias = command.find_alias(&id.hash, &self.recorded_calls(command)).is_some();
            if blocked.0.elapsed() >= if has_alias { ALIAS_DELAY } else { DIFFERENCE_TIMEOUT } {
                return;
            }
        }
    }

    /// Whether the call, which has no record, should start again as another task's.
    pub(super) fn adopt_alias(&self, command: &CommandCalls, pending: &PendingCall<'_>) -> bool {
        let own = &pending.request.hash;
        lane::of(own).is_some()
            && command
                .find_alias(own, &self.recorded_calls(command))
                .is_some_and(|alias| command.set_alias(own, alias))
    }

    /// Whether the call, which has no record, fills a cache that the other replicas had filled before.
    pub(super) fn is_cold(&self, command: &CommandCalls, pending: &PendingCall<'_>) -> bool {
        let RequestHash { may_go_direct, is_discovery, .. } = *pending.request;
        self.backtest().is_none()
            && (is_discovery || may_go_direct && self.missed_calls(command, &pending.id).is_empty())
    }

    /// Reports a GET that has gone direct, if it turns out to have taken the place of one to another origin.
    pub(super) fn check_cold_call(&self, command: &CommandCalls) {
        let Some(call) = command.take_cold_call() else { return };
        let is_missed_read =
            |id: &CallId| lane::of(&id.hash).is_some_and(|lane| !lane.is_empty()) && !command.has_made(id);
        if self.recorded_calls(command).iter().any(is_missed_read) {
            command.set_missing(
                format!("{call} took the place of a recorded GET to another origin"),
                Error::NotRecorded,
            );
        }
    }

    /// Says which call has no record, and how it differs.
    pub(super) fn describe_missing(&self, command: &CommandCalls, request: &RequestHash) -> String {
        let differs = |records: &CommandRecords| {
            let missed = records.requests.iter().filter(|(id, _)| !command.has_made(id));
            request.summary.as_ref()?.difference(missed.map(|(_, summary)| summary))
        };
        let difference =
            command.stored.is_none().then(|| self.lookahead.pin(command.position).get(differs)).flatten();
        let difference = difference.as_deref().unwrap_or("has changed since it was recorded, or is new");
        format!("{} {difference}, so it got status 502", command::name(request))
    }
}
