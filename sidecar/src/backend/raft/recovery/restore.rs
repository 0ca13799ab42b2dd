//! Tracks the operator's requests to restore a group from its decisions topic, and their results.
//!
//! After a quorum loss, if everything acknowledged is on the topic, the operator has a member survey the
//! topic and then start a new incarnation from it. If no record of the group remains, it first asks which log
//! the topic holds.

use std::time::Duration;

use decree_wire::member::{Found, Surveyed};
use decree_wire::position::Incarnation;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::Member;

/// How long a survey result that is not final stays valid.
const RESULT_TTL: Duration = Duration::from_secs(10);

/// A request from the operator. A new request replaces the pending one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RestoreRequest {
    /// Identify the log on this topic.
    Find(String),
    /// Find how much of this incarnation's log is on the topic, and mark the incarnation as ended there.
    Survey(Genesis),
    /// Fetch the log and start this incarnation from it, with the member at the given address.
    Restore(Box<Genesis>, Member),
}

/// A survey's result, or an error message.
type Outcome = Result<Surveyed, String>;

/// The pending request and the latest results.
#[derive(Debug, Default)]
pub(crate) struct RestoreRequests {
    pending: watch::Sender<Option<RestoreRequest>>,
    surveyed: watch::Sender<Option<(Genesis, Outcome, Instant)>>,
    found: watch::Sender<Option<(String, Result<Found, String>)>>,
}

impl RestoreRequests {
    /// Requests identification of the log on a topic and waits up to `limit`. Returns `None` if that is still
    /// in progress.
    ///
    /// Each result is returned only once, so that a later caller gets the topic's state at that time.
    pub(crate) async fn find(&self, topic: String, limit: Duration) -> Option<Result<Found, String>> {
        let mut found = self.found.subscribe();
        let is_done = |found: &Option<(String, Result<Found, String>)>| {
            found.as_ref().is_some_and(|(subject, _)| *subject == topic)
        };
        if !is_done(&found.borrow()) {
            self.submit(RestoreRequest::Find(topic.clone()));
        }
        timeout(limit, found.wait_for(is_done)).await.ok()?.ok()?;
        self.found.send_replace(None).filter(|(subject, _)| *subject == topic).map(|(_, outcome)| outcome)
    }

    /// Records the result of a [`RestoreRequest::Find`] request.
    pub(crate) fn finish_find(&self, topic: String, outcome: Result<Found, String>) {
        self.clear(&RestoreRequest::Find(topic.clone()));
        self.found.send_replace(Some((topic, outcome)));
    }

    /// Requests a survey and waits up to `limit`. Returns `None` if it is still in progress.
    ///
    /// A complete result is cached. An error or incomplete result is returned once, and the next call starts
    /// a new survey.
    pub(crate) async fn survey(&self, genesis: Genesis, limit: Duration) -> Option<Outcome> {
        let mut surveyed = self.surveyed.subscribe();
        let is_final = |outcome: &Outcome| outcome.as_ref().is_ok_and(|surveyed| surveyed.whole);
        let is_done = |found: &Option<(Genesis, Outcome, Instant)>| {
            let found = found.as_ref().filter(|(subject, ..)| *subject == genesis);
            found.is_some_and(|(_, outcome, at)| is_final(outcome) || at.elapsed() < RESULT_TTL)
        };
        if !is_done(&surveyed.borrow()) {
            self.submit(RestoreRequest::Survey(genesis.clone()));
        }
        let found = timeout(limit, surveyed.wait_for(is_done)).await.ok()?.ok()?.clone();
        let (_, outcome, _) = found.as_ref()?;
        if !is_final(outcome) {
            self.surveyed.send_if_modified(|current| *current == found && current.take().is_some());
        }
        Some(outcome.clone())
    }

    /// Requests a restore, which is retried until it succeeds.
    pub(crate) fn restore(&self, genesis: Genesis, member: Member) {
        self.submit(RestoreRequest::Restore(Box::new(genesis), member));
    }

    /// Returns the incarnation that is being restored, if any.
    pub(crate) fn restoring(&self) -> Option<Incarnation> {
        match &*self.pending.borrow() {
            Some(RestoreRequest::Restore(genesis, _)) => Some(genesis.incarnation.clone()),
            Some(RestoreRequest::Find(_) | RestoreRequest::Survey(_)) | None => None,
        }
    }

    /// Watches the pending request, for the task that carries it out.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<RestoreRequest>> {
        self.pending.subscribe()
    }

    /// Records the result of a [`RestoreRequest::Survey`] request.
    pub(crate) fn finish_survey(&self, genesis: Genesis, outcome: Outcome) {
        self.clear(&RestoreRequest::Survey(genesis.clone()));
        self.surveyed.send_replace(Some((genesis, outcome, Instant::now())));
    }

    /// Clears the pending request, unless another one has replaced it.
    fn clear(&self, request: &RestoreRequest) {
        self.pending.send_if_modified(|pending| {
            let is_pending = pending.as_ref() == Some(request);
            if is_pending {
                *pending = None;
            }
            is_pending
        });
    }

    fn submit(&self, new: RestoreRequest) {
        self.pending.send_if_modified(|pending| {
            let changed = pending.as_ref() != Some(&new);
            *pending = Some(new);
            changed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_millis(10);

    fn genesis(name: &str) -> Genesis {
        Genesis::fixed(Incarnation(name.into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_find_result_is_returned_once_and_only_for_its_topic() {
        let requests = RestoreRequests::default();
        let nothing = Ok(Found::Nothing);
        assert_eq!(requests.find("a".into(), WAIT).await, None);
        assert_eq!(*requests.subscribe().borrow(), Some(RestoreRequest::Find("a".into())));
        requests.finish_find("a".into(), nothing.clone());
        assert_eq!(*requests.subscribe().borrow(), None);
        assert_eq!(requests.find("b".into(), WAIT).await, None, "the result is for another topic");
        assert_eq!(requests.find("a".into(), WAIT).await, Some(nothing));
        assert_eq!(requests.find("a".into(), WAIT).await, None, "the result is returned only once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_survey_is_requested_again_until_it_has_a_complete_result() {
        let requests = RestoreRequests::default();
        let complete = Surveyed { last: None, whole: true };
        let pending = requests.subscribe();
        assert_eq!(requests.survey(genesis("a"), WAIT).await, None);
        assert_eq!(*pending.borrow(), Some(RestoreRequest::Survey(genesis("a"))));
        requests.finish_survey(genesis("a"), Err("unavailable".into()));
        assert_eq!(*pending.borrow(), None);
        assert_eq!(requests.survey(genesis("a"), WAIT).await, Some(Err("unavailable".into())));
        assert_eq!(requests.survey(genesis("a"), WAIT).await, None, "a failed survey is repeated");
        assert_eq!(*pending.borrow(), Some(RestoreRequest::Survey(genesis("a"))));
        requests.finish_survey(genesis("a"), Ok(complete));
        assert_eq!(requests.survey(genesis("a"), WAIT).await, Some(Ok(complete)));
        assert_eq!(*pending.borrow(), None, "once");
        assert_eq!(requests.survey(genesis("b"), WAIT).await, None);
        requests.restore(genesis("b"), Member::default());
        assert_eq!(requests.restoring(), Some(Incarnation("b".into())));
        requests.finish_survey(genesis("b"), Ok(complete));
        assert!(requests.restoring().is_some(), "a late survey result does not clear the restore request");
    }
}
