//! What the benchmarks in `e2e/benches` share: sidecars and applications on loopback, timed clients and statistics.

pub mod agents;
pub mod builds;
mod ca;
pub mod chart;
pub mod clients;
mod config;
pub mod counter;
pub mod dev_arguments;
pub mod http;
pub mod numbers;
pub mod operator;
pub mod ports;
pub mod rates;
mod ratio;
pub mod receiver;
pub mod relay;
pub mod report;
pub mod results;
pub mod rounds;
pub mod server;
pub mod sidecars;
pub mod topic_agents;
