//! The metrics with which a sidecar can be monitored without the operator.

use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use super::unsigned_gauge;
use crate::backend::raft::member::LocalMember;
use crate::util::buffer::{BufferPool, Usage};

pub(crate) fn register_troubles(registry: &mut Registry, troubles: Vec<Trouble>) {
    let family = Family::<[(&'static str, String); 1], Gauge>::default();
    for trouble in troubles {
        family.get_or_create(&[("reason", trouble.reason)]).set(1);
    }
    registry.register("decree_trouble", "1 for each reason in the troubles of the sidecar's status", family);
}

pub(crate) fn register_buffers(registry: &mut Registry, buffers: &BufferPool) {
    let Usage { in_memory, spooled } = buffers.usage();
    registry.register(
        "decree_buffered_bytes",
        "Size of the large responses and recorded calls in the sidecar's memory",
        unsigned_gauge(in_memory as u64),
    );
    registry.register(
        "decree_spooled_bytes",
        "Size of the large responses and recorded calls that the sidecar keeps on its volume",
        unsigned_gauge(spooled as u64),
    );
}

pub(crate) fn register_replica(registry: &mut Registry, is_disputed: bool, log_time_lead_ms: u64) {
    registry.register(
        "decree_disputed",
        "1 while another agent has a different digest or state, and no majority has confirmed this one",
        unsigned_gauge(is_disputed.into()),
    );
    registry.register(
        "decree_log_time_ahead_seconds",
        "How far log time is ahead of this agent's clock",
        ConstGauge::new(Duration::from_millis(log_time_lead_ms).as_secs_f64()),
    );
}

pub(crate) fn register_member(registry: &mut Registry, member: &LocalMember) {
    if let Some(roster) = member.roster() {
        registry.register(
            "decree_raft_voters_missing",
            "Listed members that do not respond or do not vote (standalone groups only)",
            unsigned_gauge(roster.missing.len() as u64),
        );
        registry.register(
            "decree_raft_voters_unlisted",
            "Voters that are not in the list of members (standalone groups only)",
            unsigned_gauge(roster.unlisted.len() as u64),
        );
    }
    if let Some(validity) = member.certificate() {
        registry.register(
            "decree_peer_certificate_expiry_timestamp_seconds",
            "Unix time at which the certificate in group.identity expires (standalone groups only)",
            ConstGauge::new(validity.not_after / 1000),
        );
    }
}
