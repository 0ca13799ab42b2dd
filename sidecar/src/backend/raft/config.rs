//! Derives the openraft configuration from the group's timing settings.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// Minimum election timeout. With less, a busy machine triggers constant elections.
const MIN_ELECTION_TIMEOUT: Duration = Duration::from_millis(200);
/// openraft rejects a shorter interval.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1);

/// Builds the openraft configuration for an election timeout and heartbeat interval.
///
/// An openraft follower waits for the leader lease, which equals the maximum timeout, and then for a random
/// timeout between the minimum and the maximum. With these values, a failed leader is replaced after 1.1 to
/// 1.5 times `election_timeout`.
///
/// # Errors
/// Returns openraft's message if it rejects the configuration.
pub fn openraft(election_timeout: Duration, heartbeat_interval: Duration) -> Result<Config, String> {
    let timeout = election_timeout.max(MIN_ELECTION_TIMEOUT);
    let heartbeat = heartbeat_interval.clamp(MIN_HEARTBEAT_INTERVAL, timeout / 5);
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: "decree".into(),
        election_timeout_min: millis(timeout * 7 / 20),
        election_timeout_max: millis(timeout * 3 / 4),
        heartbeat_interval: millis(heartbeat),
        install_snapshot_timeout: 5_000,
        max_payload_entries: 4_096,
        // Keep the whole log until it is trimmed explicitly.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX,
        // Pre-vote keeps a member that returns from a partition from deposing a healthy leader.
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once, even if it is fenced and `enable_elect` is off.
        enable_leader_restore: Some(false),
        api_channel_size: Some(4_096),
        state_machine_channel_size: Some(1_024),
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_leader_is_replaced_within_twice_the_election_timeout() {
        for seconds in [1, 3, 10] {
            let timeout = Duration::from_secs(seconds);
            let config = openraft(timeout, Duration::from_millis(100)).unwrap();
            let longest = Duration::from_millis(config.election_timeout_max * 2);
            assert!(longest * 5 <= timeout * 8, "{config:?}");
        }
    }

    #[test]
    fn a_restarted_leader_does_not_campaign_at_startup() {
        let config = openraft(Duration::from_secs(1), Duration::from_millis(100)).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
    }

    #[test]
    fn extreme_timeouts_give_a_valid_configuration() {
        for (timeout, heartbeat) in [(0, 0), (1, 1000), (250, 100), (60_000, 100)] {
            let [timeout, heartbeat] = [timeout, heartbeat].map(Duration::from_millis);
            assert!(openraft(timeout, heartbeat).is_ok(), "{timeout:?} {heartbeat:?}");
        }
    }
}
