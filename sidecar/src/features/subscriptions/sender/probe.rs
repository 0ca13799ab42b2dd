//! Finds out whether an endpoint refuses some events or all of them, by offering it later ones.
//!
//! They are offered in order, so the first that it accepts overtakes only refused events.

use std::time::Duration;

use super::attempt::Verdict;
use super::context::Sender;
use crate::features::subscriptions::backlog::{Backlog, Logged};
use crate::log;

/// The most new events in one round. The first has one, and each further round twice as many.
const MAX_ROUND_SIZE: usize = 32;

#[derive(Debug)]
pub(super) enum Finding {
    /// The endpoint has accepted the event with this number.
    Accepted(u64),
    /// It has accepted none, and asks for a pause of this length.
    NoneAccepted(Duration),
}

#[derive(Debug)]
pub(super) struct Probes {
    backlog: Option<Backlog>,
    /// Every event up to this number has been refused.
    refused: u64,
    /// The first event that was offered. Each round repeats it, in case only the event before it is at fault.
    first: Option<Logged>,
    /// The event whose last attempt had no clear result.
    undecided: Option<u64>,
    round_size: usize,
}

impl Probes {
    /// Starts with the event after the first `count`.
    pub(super) fn after(count: u64) -> Self {
        Self { backlog: None, refused: count, first: None, undecided: None, round_size: 1 }
    }

    pub(super) async fn round(&mut self, sender: &Sender<'_>) -> Result<Finding, log::Error> {
        if let Some(first) = self.first.clone()
            && let Some(finding) = self.offer(sender, &first).await
        {
            return Ok(finding);
        }
        for _ in 0..self.round_size {
            let Some(next) = self.next(sender).await? else { break };
            if let Some(finding) = self.offer(sender, &next).await {
                return Ok(finding);
            }
            self.refused = next.number;
            self.first.get_or_insert(next);
        }
        self.round_size = MAX_ROUND_SIZE.min(self.round_size * 2);
        Ok(Finding::NoneAccepted(Duration::ZERO))
    }

    /// Returns `None` if the endpoint refuses the event.
    async fn offer(&mut self, sender: &Sender<'_>, logged: &Logged) -> Option<Finding> {
        if sender.is_held() {
            return Some(Finding::NoneAccepted(Duration::ZERO));
        }
        let attempt = sender.post(logged, self.undecided == Some(logged.number)).await;
        match attempt.verdict {
            Verdict::Accepted => Some(Finding::Accepted(logged.number)),
            Verdict::Refused(_) => None,
            Verdict::Retry | Verdict::Stop => {
                self.undecided = Some(logged.number);
                Some(Finding::NoneAccepted(attempt.retry_after))
            }
        }
    }

    /// The first event that has not been offered, if the log has one.
    async fn next(&mut self, sender: &Sender<'_>) -> Result<Option<Logged>, log::Error> {
        loop {
            let unsent_from =
                sender.read(|active| if active.events > self.refused { active.unsent_from } else { None });
            let Some(from) = unsent_from else { return Ok(None) };
            let backlog = match &mut self.backlog {
                Some(backlog) => backlog,
                None => self.backlog.insert(Backlog::open(sender.log, sender.name, from).await?),
            };
            match backlog.after(sender.log, self.refused).await? {
                Some(logged) if logged.event.why_withheld().is_some() => self.refused = logged.number,
                Some(logged) => return Ok(Some(logged)),
                None => {}
            }
        }
    }
}
