//! What the page remembers of an engine between requests: the samples for the plots, and each agent's last position.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::client::source::Agent;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_secs(300);

/// Totals from a sidecar's metrics.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counters {
    applied: f64,
    proposals: f64,
    proposal_seconds: f64,
}

impl Counters {
    pub(super) fn parse(metrics: &str) -> Self {
        let total = |name: &str| -> f64 {
            let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
            series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
        };
        Self {
            applied: total("decree_entries_applied_total"),
            proposals: total("decree_propose_seconds_count"),
            proposal_seconds: total("decree_propose_seconds_sum"),
        }
    }

    /// `None` if the sidecar has restarted.
    fn since(&self, earlier: &Self) -> Option<Self> {
        let increase = Self {
            applied: self.applied - earlier.applied,
            proposals: self.proposals - earlier.proposals,
            proposal_seconds: self.proposal_seconds - earlier.proposal_seconds,
        };
        (increase.applied.min(increase.proposals).min(increase.proposal_seconds) >= 0.0).then_some(increase)
    }
}

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) time: Instant,
    /// Commands per second, in the agent that applied the most.
    pub(super) rate: Option<f64>,
    /// The mean time from a proposal to its response.
    pub(super) latency_ms: Option<f64>,
    /// In entries, of the active agent that is furthest behind.
    pub(super) lag: Option<f64>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) samples: VecDeque<Sample>,
    /// The log's last position.
    pub(super) end: u64,
    positions: BTreeMap<String, u64>,
    counters: BTreeMap<String, Counters>,
}

impl History {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.samples.back().is_none_or(|last| now - last.time >= MIN_INTERVAL)
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        self.samples.back().is_none_or(|last| now - last.time > WINDOW)
    }

    /// `counters` are those of the ready agents, so that a replay does not count as traffic.
    pub(super) fn record(&mut self, now: Instant, agents: &[Agent], counters: BTreeMap<String, Counters>) {
        let positions = agents.iter().filter_map(|agent| Some((agent.name.clone(), self.position(agent)?)));
        self.positions = positions.collect();
        let ends =
            agents.iter().filter_map(|agent| Some(self.position(agent)? + reported_lag(agent).unwrap_or(0)));
        self.end = ends.max().unwrap_or(0);

        self.samples.retain(|sample| now - sample.time <= WINDOW);
        let seconds = self.samples.back().map(|last| (now - last.time).as_secs_f64());
        let increases: Vec<_> =
            counters.iter().filter_map(|(name, current)| current.since(self.counters.get(name)?)).collect();
        let applied = increases.iter().map(|increase| increase.applied).reduce(f64::max);
        let proposals: f64 = increases.iter().map(|increase| increase.proposals).sum();
        let proposal_seconds: f64 = increases.iter().map(|increase| increase.proposal_seconds).sum();
        let active = agents.iter().filter(|agent| agent.status.iter().all(|status| status.is_active()));
        let lag = active.filter_map(|agent| self.lag(agent)).max();
        self.samples.push_back(Sample {
            time: now,
            rate: applied.zip(seconds).map(|(applied, seconds)| applied / seconds),
            latency_ms: (proposals > 0.0).then_some(1000.0 * proposal_seconds / proposals),
            lag: lag.map(|entries| entries as f64),
        });
        self.counters = counters;
    }

    /// For an unreachable agent, the last position that it reported.
    pub(super) fn position(&self, agent: &Agent) -> Option<u64> {
        agent.status.as_ref().map_or(self.positions.get(&agent.name).copied(), |status| status.position())
    }

    /// An agent that is cut off does not know its own lag. An active one without a position has applied nothing.
    pub(super) fn lag(&self, agent: &Agent) -> Option<u64> {
        let is_active = agent.status.iter().any(|status| status.is_active());
        Some(self.end.saturating_sub(self.position(agent).or(is_active.then_some(0))?))
    }
}

fn reported_lag(agent: &Agent) -> Option<u64> {
    agent.status.as_ref().ok()?.replica.as_ref()?.lag
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn samples_leave_out_a_restart_and_count_the_lag_of_an_unreachable_agent() {
        let mut history = History::default();
        let start = Instant::now();
        for (second, total) in [(0_u64, 10), (2, 30), (4, 5)] {
            let status = json!({"replica": {"position": 10 * second, "lag": 0}});
            let mut agents = [status.clone(), status].map(Agent::with_status);
            agents[1].name = "killed".into();
            if second > 0 {
                agents[1].status = Err("unreachable".into());
            }
            let metrics = ["entries_applied_total", "propose_seconds_count", "propose_seconds_sum"]
                .map(|name| format!("decree_{name}{{class=\"a\"}} {total}\n"));
            let counters = [("pod".to_owned(), Counters::parse(&metrics.concat()))];
            history.record(start + Duration::from_secs(second), &agents, counters.into());
        }
        let samples: Vec<_> =
            history.samples.iter().map(|sample| [sample.rate, sample.latency_ms, sample.lag]).collect();
        assert_eq!(
            samples,
            [[None, None, Some(0.0)], [10.0, 1000.0, 20.0].map(Some), [None, None, Some(40.0)]]
        );
    }
}
