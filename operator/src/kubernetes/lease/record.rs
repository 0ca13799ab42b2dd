//! Decides whether to acquire, renew or wait for a Lease. No I/O.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;

/// The lease duration. It is measured from when this process observed the last renewal, so node clocks need
/// not agree.
pub(crate) const DURATION: Duration = Duration::from_secs(15);

/// An observed Lease, and when it was last seen to change.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    spec: LeaseSpec,
    since: Instant,
}

impl Observed {
    /// Records an observation. The timestamp is kept if the Lease is unchanged.
    pub fn next(previous: Option<Self>, spec: LeaseSpec, now: Instant) -> Self {
        match previous {
            Some(previous) if previous.spec == spec => previous,
            Some(_) | None => Self { spec, since: now },
        }
    }
}

/// The spec that acquires or renews the Lease, or `None` while another process holds it.
#[must_use]
pub fn claim(
    observed: Option<&Observed>,
    identity: &str,
    now: Instant,
    time: Timestamp,
) -> Option<LeaseSpec> {
    let holder = observed.and_then(|observed| observed.spec.holder_identity.as_deref()).unwrap_or_default();
    let expired = |observed: &Observed| {
        let held = observed.spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        now.saturating_duration_since(observed.since) >= held.map_or(DURATION, Duration::from_secs)
    };
    let is_holder = holder == identity;
    if !is_holder && !holder.is_empty() && !observed.is_some_and(expired) {
        return None;
    }
    let previous = observed.map(|observed| &observed.spec);
    let transitions = previous.and_then(|spec| spec.lease_transitions).unwrap_or(0);
    let acquired = if is_holder { previous.and_then(|spec| spec.acquire_time.clone()) } else { None };
    Some(LeaseSpec {
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
        acquire_time: Some(acquired.unwrap_or(MicroTime(time))),
        renew_time: Some(MicroTime(time)),
        lease_transitions: Some(if is_holder || observed.is_none() { transitions } else { transitions + 1 }),
        ..LeaseSpec::default()
    })
}

/// The spec that takes the Lease from any holder for `duration`. The holder steps down when it sees the
/// change.
#[must_use]
pub(crate) fn seize(
    previous: Option<&LeaseSpec>,
    identity: &str,
    duration: Duration,
    time: Timestamp,
) -> LeaseSpec {
    LeaseSpec {
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: i32::try_from(duration.as_secs()).ok(),
        acquire_time: Some(MicroTime(time)),
        renew_time: Some(MicroTime(time)),
        lease_transitions: Some(previous.and_then(|spec| spec.lease_transitions).unwrap_or(0) + 1),
        ..LeaseSpec::default()
    }
}

/// The spec that releases the Lease, or `None` if `identity` does not hold it.
#[must_use]
pub fn release(spec: &LeaseSpec, identity: &str, time: Timestamp) -> Option<LeaseSpec> {
    (spec.holder_identity.as_deref() == Some(identity)).then(|| LeaseSpec {
        holder_identity: Some(String::new()),
        lease_duration_seconds: Some(1),
        renew_time: Some(MicroTime(time)),
        ..spec.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Timestamp = Timestamp::UNIX_EPOCH;

    fn observed_at(spec: LeaseSpec, since: Instant) -> Observed {
        Observed::next(None, spec, since)
    }

    #[test]
    fn a_lease_is_taken_when_it_is_free_and_kept_while_it_is_renewed() {
        let now = Instant::now();
        let first = claim(None, "a", now, TIME).unwrap();
        assert_eq!(first.lease_transitions, Some(0));
        let later = Timestamp::from_second(9).unwrap();
        let renewed = claim(Some(&observed_at(first.clone(), now)), "a", now + DURATION * 3, later).unwrap();
        assert_eq!(renewed.acquire_time, first.acquire_time);
        assert_eq!((renewed.renew_time.unwrap().0, renewed.lease_transitions), (later, Some(0)));
    }

    #[test]
    fn another_candidate_waits_until_the_lease_is_unchanged_for_its_duration() {
        let now = Instant::now();
        let held = claim(None, "a", now, TIME).unwrap();
        let observed = observed_at(held.clone(), now);
        let almost = now + DURATION - Duration::from_millis(1);
        assert_eq!(claim(Some(&observed), "b", almost, TIME), None);
        // An unchanged record is not a renewal, regardless of its timestamps.
        let unchanged = Observed::next(Some(observed.clone()), held.clone(), almost);
        assert!(claim(Some(&unchanged), "b", now + DURATION, TIME).is_some());
        let renewed = LeaseSpec { renew_time: Some(MicroTime(Timestamp::from_second(1).unwrap())), ..held };
        let observed = Observed::next(Some(observed), renewed, almost);
        assert_eq!(claim(Some(&observed), "b", now + DURATION, TIME), None);
        let taken = claim(Some(&observed), "b", almost + DURATION, TIME).unwrap();
        assert_eq!(taken.lease_transitions, Some(1));
    }

    #[test]
    fn a_seized_lease_blocks_candidates_for_its_stated_duration() {
        let now = Instant::now();
        let held = claim(None, "a", now, TIME).unwrap();
        let seized = observed_at(seize(Some(&held), "uninstall", DURATION * 4, TIME), now);
        assert_eq!(claim(Some(&seized), "a", now + DURATION, TIME), None, "the former leader waits too");
        assert!(claim(Some(&seized), "a", now + DURATION * 4, TIME).is_some(), "the seized lease expires");
    }

    #[test]
    fn a_released_lease_is_acquired_immediately() {
        let now = Instant::now();
        let held = claim(None, "a", now, TIME).unwrap();
        assert_eq!(release(&held, "b", TIME), None);
        let free = release(&held, "a", TIME).unwrap();
        assert!(claim(Some(&observed_at(free, now)), "b", now, TIME).is_some());
    }
}
