//! Tests that break shared brokers, nodes or the operator, or that need most of the CPU.
//!
//! `cargo verify` runs them last and one at a time. Each repairs what it broke, even if it fails.

mod operator;
mod repair;
mod server;

mod backup;
mod brokers;
mod cli;
mod day;
mod drain;
mod events;
mod failover;
mod fresh_reads;
mod group_brokers;
mod group_faults;
mod group_outage;
mod group_restore;
mod group_rollouts;
mod large_bodies;
mod large_state;
mod memory_limit;
mod network_policies;
mod pulsar;
mod recorded_calls;
mod refunds;
mod scaling;
mod triage;
mod upgrade;
mod webhook_outage;
mod webhook_trust;
