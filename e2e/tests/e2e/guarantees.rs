//! Decree's guarantees, one per file.
//!
//! Each test works in its own namespace of a cluster on which Decree is installed, so they run in parallel.

mod load;

mod acls;
mod admission;
mod apply;
mod backup;
mod changed_code;
mod cli;
mod conflict_free;
mod credentials;
mod deletion;
mod deterministic;
mod divergence;
mod exactly_once;
mod group;
mod group_cut_off;
mod group_damage;
mod group_disk;
mod group_kafka;
mod group_loss;
mod group_odd_members;
mod group_remediation;
mod group_sizes;
pub(crate) mod handover;
mod healing;
mod init;
mod java;
mod jobs;
mod kafka_clients;
mod lost_logs;
mod manifests;
mod payments;
mod poison;
mod probes;
mod quota;
mod readiness;
mod refusals;
mod remediation;
mod replicate;
mod rollout;
mod settings;
mod sidecar_crash;
mod snapshots;
mod streamed_conversation;
mod suspect;
mod traces;
mod upstreams;
mod validation;
mod version;
mod volumes;
mod voters;
pub(crate) mod web;
mod webhook_rotation;
