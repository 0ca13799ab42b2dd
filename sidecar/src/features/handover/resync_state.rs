//! What one agent remembers about resyncs, beyond its class's revisions. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::position::Position;
use decree_wire::resync::{ResyncFailure, choose_verifier};
use tokio::time::Instant;

use crate::protocol::note::{Fitness, Offer};

/// How long an offer lasts unless it is repeated.
const OFFER_LEASE: Duration = Duration::from_secs(10);
/// The offers without a useful reply after which the chosen agent stops looking for a verifier.
const MAX_CALLS: u32 = 10;
/// Limit on the replies that are remembered.
const MAX_REPLIES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct ResyncState {
    /// The last offer, its log time, and when it was read.
    offer: Option<(Offer, i64, Instant)>,
    pub(super) attempt: Attempt,
    /// The `Begin` entry of the resync whose snapshot this process has loaded and checked.
    pub(super) verified: Option<Position>,
    /// The `Begin` entry of the last resync after which this agent, the chosen one, may restart.
    pub(super) relieved: Option<Position>,
}

/// The progress of the configured request. It starts over when that is withdrawn or replaced.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    /// The last abort before the request was made. The same text may have been requested before.
    pub(super) earlier_failure: Option<ResyncFailure>,
    /// Why this agent, which the request names, does not offer its state.
    pub(super) refusal: Option<ResyncFailure>,
    /// Why it has stopped looking for a verifier.
    pub(super) abandoned: Option<String>,
    /// The pod that it has named, and when.
    verifier: Option<(String, Instant)>,
    replies: BTreeMap<String, Fitness>,
    calls: u32,
    /// A fit agent had already replied after the previous offer, so the others have had time too.
    has_candidate: bool,
}

impl ResyncState {
    pub(super) fn observe_offer(&mut self, offer: Offer, log_time: i64) {
        self.offer = Some((offer, log_time, Instant::now()));
    }

    /// Takes the log time of the next entry. An old offer must not take effect in a replay.
    pub(super) fn expire_offer(&mut self, log_time: i64) {
        self.offer.take_if(|(_, made, _)| Duration::from_millis(log_time.abs_diff(*made)) >= OFFER_LEASE);
    }

    pub(super) fn offer(&self) -> Option<&Offer> {
        let (offer, _, read) = self.offer.as_ref()?;
        (read.elapsed() < OFFER_LEASE).then_some(offer)
    }
}

impl Attempt {
    pub(super) fn after(earlier_failure: Option<ResyncFailure>) -> Self {
        Self { earlier_failure, ..Self::default() }
    }

    pub(super) fn observe_reply(&mut self, agent: String, fitness: Fitness) {
        if self.calls > 0 && self.replies.len() < MAX_REPLIES {
            self.replies.insert(agent, fitness);
        }
    }

    pub(super) fn verifier(&self) -> Option<String> {
        self.verifier.as_ref().map(|(pod, _)| pod.clone())
    }

    /// Whether the class has no other agent.
    pub(super) fn is_alone(&self) -> bool {
        self.calls >= MAX_CALLS && self.replies.is_empty()
    }

    /// Counts an offer that has reached the log.
    pub(super) fn count_offer(&mut self) {
        self.calls = self.calls.saturating_add(1);
    }

    /// Names a verifier or gives up, if it is time to. The verifier must be empty within `timeout`.
    pub(super) fn advance(&mut self, timeout: Duration) {
        if let Some((pod, named)) = &self.verifier {
            if named.elapsed() >= timeout {
                self.abandoned = Some(format!(
                    "pod {pod}, which was to load the snapshot first, did not restart within the rollout.timeout of \
                     {timeout:?}"
                ));
            }
            return;
        }
        let fit = self.replies.iter().filter(|(_, fitness)| **fitness != Fitness::Unfit);
        match choose_verifier(fit.map(|(pod, fitness)| (pod.as_str(), *fitness == Fitness::Serving))) {
            Some(pod) if self.has_candidate => self.verifier = Some((pod.to_owned(), Instant::now())),
            Some(_) => self.has_candidate = true,
            None if self.calls >= MAX_CALLS && !self.replies.is_empty() => {
                self.abandoned =
                    Some("no other pod has a healthy application that could load the snapshot".into());
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn answered_by(replies: &[(&str, Fitness)]) -> Attempt {
        let mut attempt = Attempt::default();
        for _ in 0..MAX_CALLS {
            assert!(!attempt.is_alone());
            attempt.count_offer();
            for (pod, fitness) in replies {
                attempt.observe_reply((*pod).into(), *fitness);
            }
            attempt.advance(TIMEOUT);
        }
        attempt
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_pod_is_the_preferred_verifier_and_must_restart_in_time() {
        let mut attempt =
            answered_by(&[("a", Fitness::Idle), ("b", Fitness::Serving), ("c", Fitness::Unfit)]);
        assert_eq!((attempt.verifier().as_deref(), &attempt.abandoned), (Some("a"), &None));
        tokio::time::advance(TIMEOUT).await;
        attempt.advance(TIMEOUT);
        assert!(attempt.abandoned.unwrap().starts_with("pod a, which was to load"));
    }

    #[test]
    fn only_a_class_of_one_goes_without_a_verifier() {
        assert!(answered_by(&[]).is_alone());
        let attempt = answered_by(&[("a", Fitness::Unfit)]);
        assert!(!attempt.is_alone() && attempt.abandoned.is_some());
    }
}
