//! Integration tests of the sidecar, in one binary to save link time.
//!
//! An ignored test is slow, needs Kafka (`DECREE_KAFKA` names the bootstrap servers), needs Pulsar (`DECREE_PULSAR`
//! names its jars), needs a bucket's server (see `support::buckets`) or, if its name starts with `child_`,
//! is the body of a child process. Its parent test runs this binary again with the child's full name, so update
//! that name when you move one.

#![allow(clippy::unwrap_used, clippy::panic)] // clippy does not treat test helpers as tests

mod support;
mod wait;

mod app_http;
mod app_tls;
mod backup;
mod crdts;
mod enrich;
mod events;
mod full_disk;
mod group;
mod group_faulty_members;
mod group_formation;
mod group_kafka;
mod kafka_log;
mod kafka_replica;
mod lag;
mod log_memory;
mod malformed_records;
mod msk;
mod overload;
mod peers;
mod process;
mod proxy;
mod pulsar_log;
mod quota;
mod raft;
mod recorded_calls;
mod replica;
mod schedules;
mod sick_members;
mod sigkill;
mod sigkill_both;
mod snapshots;
mod subscriptions;
mod traces;
mod uploads;
mod upstream_egress;
mod upstreams;
