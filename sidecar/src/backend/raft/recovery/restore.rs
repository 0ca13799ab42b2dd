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
pub enum RestoreRequest {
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
pub struct RestoreRequests {
    wish: watch::Sender<Option<RestoreRequest>>,
    surveyed: watch::Sender<Option<(Genesis, Outcome, Instant)>>,
    found: watch::Sender<Option<(String, Result<Found, String>)>>,
}

impl RestoreRequests {
    /// Requests identification of the log on a topic and waits up to `limit`. Returns `None` if that is still
    /// in progress.
    ///
    /// Each result is returned only once, so that a later caller gets the topic's state at that time.
    pub async fn find(&self, topic: String, limit: Duration) -> Option<Result<Found, String>> {
        let mut found = self.found.subscribe();
        let done = |found: &Option<(String, Result<Found, String>)>| {
            found.as_ref().is_some_and(|(of, _)| *of == topic)
        };
        if !done(&found.borrow()) {
            self.wish(RestoreRequest::Find(topic.clone()));
        }
        timeout(limit, found.wait_for(done)).await.ok()?.ok()?;
        self.found.send_replace(None).filter(|(of, _)| *of == topic).map(|(_, outcome)| outcome)
    }

    /// Records the result of a [`RestoreRequest::Find`] request.
    pub fn found(&self, topic: String, outcome: Result<Found, String>) {
        self.done(&RestoreRequest::Find(topic.clone()));
        self.found.send_replace(Some((topic, outcome)));
    }

    /// Requests a survey and waits up to `limit`. Returns `None` if it is still in progress.
    ///
    /// A complete result is cached. An error or incomplete result is returned once, and the next call starts
    /// a new survey.
    pub async fn survey(&self, genesis: Genesis, limit: Duration) -> Option<Outcome> {
        let mut surveyed = self.surveyed.subscribe();
        let is_final = |outcome: &Outcome| outcome.as_ref().is_ok_and(|surveyed| surveyed.whole);
        let done = |found: &Option<(Genesis, Outcome, Instant)>| {
            let found = found.as_ref().filter(|(of, ..)| *of == genesis);
            found.is_some_and(|(_, outcome, at)| is_final(outcome) || at.elapsed() < RESULT_TTL)
        };
        if !done(&surveyed.borrow()) {
            self.wish(RestoreRequest::Survey(genesis.clone()));
        }
        let found = timeout(limit, surveyed.wait_for(done)).await.ok()?.ok()?.clone();
        let (_, outcome, _) = found.as_ref()?;
        if !is_final(outcome) {
            self.surveyed.send_if_modified(|now| *now == found && now.take().is_some());
        }
        Some(outcome.clone())
    }

    /// Requests a restore, which is retried until it succeeds.
    pub fn restore(&self, genesis: Genesis, member: Member) {
        self.wish(RestoreRequest::Restore(Box::new(genesis), member));
    }

    /// Returns the incarnation that is being restored, if any.
    #[must_use]
    pub fn restores(&self) -> Option<Incarnation> {
        match &*self.wish.borrow() {
            Some(RestoreRequest::Restore(genesis, _)) => Some(genesis.incarnation.clone()),
            Some(RestoreRequest::Find(_) | RestoreRequest::Survey(_)) | None => None,
        }
    }

    /// Watches the pending request, for the task that carries it out.
    #[must_use]
    pub fn wishes(&self) -> watch::Receiver<Option<RestoreRequest>> {
        self.wish.subscribe()
    }

    /// Records the result of a [`RestoreRequest::Survey`] request.
    pub fn surveyed(&self, genesis: Genesis, outcome: Outcome) {
        self.done(&RestoreRequest::Survey(genesis.clone()));
        self.surveyed.send_replace(Some((genesis, outcome, Instant::now())));
    }

    /// Clears the pending request, unless another one has replaced it.
    fn done(&self, done: &RestoreRequest) {
        self.wish.send_if_modified(|wish| {
            let own = wish.as_ref() == Some(done);
            if own {
                *wish = None;
            }
            own
        });
    }

    fn wish(&self, new: RestoreRequest) {
        self.wish.send_if_modified(|wish| {
            let changes = wish.as_ref() != Some(&new);
            *wish = Some(new);
            changes
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(10);

    fn genesis(name: &str) -> Genesis {
        Genesis::fixed(Incarnation(name.into()))
    }

    #[tokio::test(start_paused = true)]
    async fn whose_log_stands_on_a_topic_is_told_once() {
        let (salvage, nothing) = (RestoreRequests::default(), Ok(Found::Nothing));
        assert_eq!(salvage.find("a".into(), LIMIT).await, None);
        assert_eq!(*salvage.wishes().borrow(), Some(RestoreRequest::Find("a".into())));
        salvage.found("a".into(), nothing.clone());
        assert_eq!(*salvage.wishes().borrow(), None);
        assert_eq!(salvage.find("b".into(), LIMIT).await, None, "that was another one");
        assert_eq!(salvage.find("a".into(), LIMIT).await, Some(nothing));
        assert_eq!(salvage.find("a".into(), LIMIT).await, None, "it may be another's by now");
    }

    #[tokio::test(start_paused = true)]
    async fn a_survey_is_asked_for_until_it_is_known() {
        let (salvage, known) = (RestoreRequests::default(), Surveyed { last: None, whole: true });
        let wishes = salvage.wishes();
        assert_eq!(salvage.survey(genesis("a"), LIMIT).await, None);
        assert_eq!(*wishes.borrow(), Some(RestoreRequest::Survey(genesis("a"))));
        salvage.surveyed(genesis("a"), Err("away".into()));
        assert_eq!(*wishes.borrow(), None);
        assert_eq!(salvage.survey(genesis("a"), LIMIT).await, Some(Err("away".into())));
        assert_eq!(salvage.survey(genesis("a"), LIMIT).await, None, "what failed is tried again");
        assert_eq!(*wishes.borrow(), Some(RestoreRequest::Survey(genesis("a"))));
        salvage.surveyed(genesis("a"), Ok(known));
        assert_eq!(salvage.survey(genesis("a"), LIMIT).await, Some(Ok(known)));
        assert_eq!(*wishes.borrow(), None, "once");
        assert_eq!(salvage.survey(genesis("b"), LIMIT).await, None);
        salvage.restore(genesis("b"), Member::default());
        assert_eq!(salvage.restores(), Some(Incarnation("b".into())));
        salvage.surveyed(genesis("b"), Ok(known));
        assert!(salvage.restores().is_some(), "one that came to its end late takes nobody's place");
    }
}
