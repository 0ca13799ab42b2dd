//! Appends a trigger whenever one of the log's schedules is due.
//!
//! Every agent runs a scheduler, and none is elected, because replicas accept only the first trigger for a due time.
//! To keep redundant ones out of the log, an agent waits briefly unless its last trigger was accepted.

use std::time::Duration;

use decree_wire::attributes::TYPE_SCHEDULE;
use decree_wire::command::{Command, engine_source};
use decree_wire::heartbeat::State;
use decree_wire::position::EngineName;
use decree_wire::schedule::Trigger;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::log::{Log, NewEntry};
use crate::replica::{ActiveSchedules, Handle, Resolution};
use crate::util::ambient::{now_ms, random_id};

/// Due times that are at most this late each get their command, so that a failover drops none. After a longer delay,
/// only the latest one does.
const CATCH_UP_MS: i64 = 30_000;
/// The least that an agent waits for another one's trigger. It adds up to twice as much as jitter.
const STANDBY_MS: i64 = 250;
/// The longest sleep, which limits the effect of a step in the wall clock.
const MAX_SLEEP_MS: i64 = 10_000;
const READ_ONLY_POLL_INTERVAL: Duration = Duration::from_secs(1);
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long an agent waits for its own replica to reach a trigger before it may append another.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// One agent's access to the log.
#[derive(Debug)]
pub(crate) struct Scheduler<'a> {
    pub(crate) engine: &'a EngineName,
    pub(crate) replica: &'a Handle,
    pub(crate) log: &'a dyn Log,
}

impl Scheduler<'_> {
    /// Runs until dropped.
    pub(crate) async fn run(&self) {
        let standby = STANDBY_MS + STANDBY_MS * i64::from(random_id().as_bytes()[0]) / 128;
        let mut delay = standby;
        let mut retry_delay = MIN_RETRY_DELAY;
        let mut schedules = self.replica.log().schedules();
        let mut progress = self.replica.progress();
        loop {
            // The handle keeps both channels open.
            let _ = schedules.wait_for(|schedules| !schedules.is_empty()).await;
            let _ = progress.wait_for(|progress| progress.state == State::Running).await;
            if self.replica.log().is_read_only() {
                sleep(READ_ONLY_POLL_INTERVAL).await;
                continue;
            }
            let now = now_ms() - delay;
            let next = next_triggers(&schedules.borrow_and_update(), now);
            let wait = next.iter().map(|trigger| trigger.due - now).fold(MAX_SLEEP_MS, i64::min);
            if wait > 0 {
                retry_delay = MIN_RETRY_DELAY;
                let _ = timeout(Duration::from_millis(wait.unsigned_abs()), schedules.changed()).await;
                continue;
            }
            let due = next.iter().filter(|trigger| trigger.due <= now);
            let proposals: Vec<_> = due.map(|trigger| self.propose(trigger)).collect();
            if join_all(proposals).await.contains(&true) {
                delay = 0;
                retry_delay = MIN_RETRY_DELAY;
                continue;
            }
            if retry_delay < MAX_RETRY_DELAY && retry_delay * 2 >= MAX_RETRY_DELAY {
                tracing::warn!(
                    "a schedule is overdue; the log is unavailable, or this node's clock is ahead"
                );
            }
            sleep(retry_delay).await;
            delay = standby;
            retry_delay = MAX_RETRY_DELAY.min(retry_delay * 2);
        }
    }

    /// Returns whether the replica accepted the trigger.
    async fn propose(&self, trigger: &Trigger) -> bool {
        let record = Command {
            id: Some(random_id().to_string()),
            source: Some(engine_source(self.engine)),
            kind: Some(TYPE_SCHEDULE.into()),
            content_type: Some("application/json".into()),
            // Serializing strings and numbers cannot fail.
            payload: serde_json::to_vec(trigger).unwrap_or_default().into(),
            ..Command::default()
        };
        match self.log.append(&NewEntry::Command(record)).await {
            Ok(position) => {
                // The schedules advance with the checkpoint, not with an early result.
                let resolution = timeout(APPLY_TIMEOUT, self.replica.passed(position)).await;
                matches!(resolution, Ok(Ok(Resolution::Applied { .. })))
            }
            Err(error) => {
                // An unavailable log is reported elsewhere.
                tracing::debug!(%error, trigger.schedule, "cannot append a trigger");
                false
            }
        }
    }
}

/// The next trigger of each schedule. It may be due after `now`.
fn next_triggers(schedules: &ActiveSchedules, now: i64) -> Vec<Trigger> {
    let triggers = schedules.0.iter().filter_map(|(name, active)| {
        let times = active.timetable.parse();
        let times =
            times.inspect_err(|error| tracing::warn!(name, error, "cannot evaluate a schedule")).ok()?;
        let first = times.first_after(active.last)?;
        let due = if now - first > CATCH_UP_MS { times.last_between(first, now) } else { first };
        Some(Trigger::new(name, active.last, due))
    });
    triggers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next due time of a schedule that fires every ten seconds. All times are in seconds.
    fn next_due(last: i64, now: i64) -> i64 {
        let schedules =
            serde_json::json!({"s": {"timetable": {"cron": "*/10 * * * * *"}, "last": last * 1000}});
        let triggers = next_triggers(&serde_json::from_value(schedules).unwrap(), now * 1000);
        assert_eq!((triggers.len(), triggers[0].previous), (1, last * 1000));
        triggers[0].due / 1000
    }

    #[test]
    fn a_new_schedule_waits_for_its_first_due_time() {
        assert_eq!(next_due(101, 102), 110);
    }

    #[test]
    fn an_interval_counts_from_its_start_even_after_downtime() {
        let schedules = serde_json::json!({"s": {"timetable": {"cron": "@every 100s"}, "last": 7500}});
        let schedules: ActiveSchedules = serde_json::from_value(schedules).unwrap();
        let due = [8000, 150_000, 950_000].map(|now| next_triggers(&schedules, now)[0].due);
        assert_eq!(due, [107_000, 107_000, 907_000]);
    }

    #[test]
    fn a_short_interruption_drops_no_due_time() {
        assert_eq!([100, 110, 120, 130].map(|last| next_due(last, 135)), [110, 120, 130, 140]);
    }

    #[test]
    fn after_downtime_only_the_latest_missed_time_is_due() {
        assert_eq!([100, 86_400].map(|last| next_due(last, 86_405)), [86_400, 86_410]);
    }
}
