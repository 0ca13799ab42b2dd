//! Appends and reads the notes through which the agents of a class compare their lag. There are none while every agent
//! keeps up, has every write and agrees with the others.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{Instant, sleep};

use crate::agent::lag::{NOTE_INTERVAL, PeerLag, owes_reply};
use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Engine};
use crate::log::Error;
use crate::log::follower::Follower;
use crate::protocol::note::{Content, Note};
use crate::protocol::rank::Rank;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One agent's part in the comparison.
#[derive(Debug)]
pub(super) struct LagCheck<'a> {
    pub(super) agent: &'a Agent,
    pub(super) engine: &'a Engine,
    pub(super) class: &'a str,
}

impl LagCheck<'_> {
    /// Runs until dropped.
    pub(super) async fn run(&self) {
        loop {
            let result = if self.is_lagging() || self.needs_substitute() {
                tokio::select! {
                    biased;
                    () = self.until_recovered() => Ok(()),
                    result = self.report_lag() => result,
                }
            } else {
                *self.agent.features().peer_lag.lock() = PeerLag::default();
                self.reply().await
            };
            if let Err(error) = result {
                // An unavailable log is reported elsewhere.
                tracing::debug!(%error, "cannot compare the lag with that of the class");
                sleep(NOTE_INTERVAL).await;
            }
        }
    }

    /// The lag, and whether it is within the limit. `None` if this agent takes no part.
    fn lag(&self) -> Option<(Duration, bool)> {
        if self.agent.phase() != Phase::Running {
            return None;
        }
        let lag = self.engine.replica.pace().running_lag()?;
        Some((lag, self.agent.features().max_lag().is_none_or(|max_lag| lag <= max_lag)))
    }

    fn is_lagging(&self) -> bool {
        self.agent.features().max_lag().is_some() && self.lag().is_some_and(|(_, keeps_up)| !keeps_up)
    }

    /// A Raft member asks over the peer port instead, because the fault can last for days and its log has little room.
    fn needs_substitute(&self) -> bool {
        self.agent.member().is_none() && self.agent.needs_substitute()
    }

    async fn until_recovered(&self) {
        loop {
            let is_lagging = self.is_lagging();
            if !is_lagging && !self.needs_substitute() {
                return;
            }
            self.agent.features().peer_lag.lock().set_within_limit(!is_lagging);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Repeats that this agent lags, and collects the other agents' notes, until the log fails. The replica is far from
    /// those notes, so this has its own reader.
    async fn report_lag(&self) -> Result<(), Error> {
        let mut appended = Instant::now();
        let position = self.ask().await?;
        let mut follower = Follower::new(position);
        loop {
            self.read(&mut follower).await?;
            let offers = self.offer().is_some();
            let interval = self.agent.features().peer_lag.lock().note_interval(offers, Instant::now());
            if appended.elapsed() >= interval {
                appended = Instant::now();
                self.ask().await?;
            }
            // The reader of a busy log may never have to wait.
            tokio::task::yield_now().await;
        }
    }

    async fn read(&self, follower: &mut Follower) -> Result<(), Error> {
        let batch = follower.next(&*self.engine.log, POLL_INTERVAL).await?;
        let notes = batch.entries.iter().filter_map(|stored| Note::read(&stored.entry.body, self.class));
        for Note { agent, content, .. } in notes.filter(|note| note.agent != self.agent.pod().name) {
            let mut peers = self.agent.features().peer_lag.lock();
            match content {
                Content::KeepsUp(keeps_up) => peers.observe(agent, keeps_up, Instant::now()),
                Content::Serves(rank) => peers.observe_rank(agent, rank, Instant::now()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Tells any agents that ask that this one can take their traffic, then waits until the next check.
    async fn reply(&self) -> Result<(), Error> {
        if let Some(passed) = self.engine.replica.pace().lag_note_passed()
            && self.lag().is_some_and(|(lag, keeps_up)| keeps_up && owes_reply(passed.elapsed(), lag))
            && let Some(rank) = self.offer()
        {
            self.append(if rank == Rank::Sound { Content::KeepsUp(true) } else { Content::Serves(rank) })
                .await?;
            sleep(NOTE_INTERVAL).await;
        } else {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The rank with which this agent can take another's traffic, if it can.
    fn offer(&self) -> Option<Rank> {
        (!self.is_lagging() && self.agent.can_substitute()).then(|| self.agent.ranked().rank)
    }

    /// Asks whether another agent can serve, and tells the others that ask if this one can.
    async fn ask(&self) -> Result<Position, Error> {
        let position = self.append(Content::KeepsUp(false)).await?;
        if let Some(rank) = self.offer() {
            self.append(Content::Serves(rank)).await?;
        }
        Ok(position)
    }

    async fn append(&self, content: Content) -> Result<Position, Error> {
        let agent = self.agent.pod().name.clone();
        let class = self.class.to_owned();
        let entry = Note { agent, class, content }.entry();
        self.engine.log.append(&entry).await
    }
}

#[cfg(test)]
mod tests;
