//! The test cluster: a real Kubernetes cluster, with optional Kafka brokers, on one machine. The end-to-end
//! tests, the benchmarks and the `cargo demo`, `cargo bed` and `cargo verify` programs use this library.
//!
//! ```text
//!   decree-<name>-switch (network namespace, no uplink)
//!   ┌──────────────────────────────────────────────────────────────┐
//!   │ etcd  kube-apiserver  controller-manager  scheduler          │
//!   │ CoreDNS  kube-proxy  callers of `TestCluster::enter`         │
//!   │                    br0  10.77.0.1                            │
//!   └──┬─────────┬─────────┬──────────┬─────────┬─────────┬────────┘
//!    node1     node2     node3      kafka1    kafka2    kafka3     one network namespace each
//!    .101      .102      .103       .11       .12       .13
//!    containerd, kubelet, kube-proxy    combined broker and controller
//!    pods 10.78.<node>.0/24
//! ```
//!
//! [`TestCluster::up`] starts a cluster, [`TestCluster::up_without_kafka`] starts one without brokers,
//! [`TestCluster::attach`] connects to a running one, and [`TestCluster::down`] removes it.
//!
//! A typical test creates a [`Namespace`], applies [`fixtures::manifests`], runs a [`workload`] while it
//! injects [`faults`], and passes the results to one of the [`checkers`].
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`parts`] | Builds or downloads Kubernetes, Kafka and other third-party programs into a cache |
//! | [`cluster`] | Starts and stops the cluster, loads images, runs kubectl, Helm and the Kafka tools |
//! | [`install`] | Compiles Decree and installs it with Helm |
//! | [`fixtures`] | Test namespaces, manifests, and access to agents and groups |
//! | [`client`] | HTTP client with idempotent retries, and the history of its results |
//! | [`workload`] | Background load over HTTP and Kafka |
//! | [`faults`] | Process, network, broker and disk faults |
//! | [`checkers`] | Linearizability checks and comparison of replicas with the log |
//! | [`test_run`] | Selects the short or long form of a fault-injection test |
//! | [`util`] | Polling, subprocesses, seeded randomness and resource usage |

pub mod checkers;
pub mod fixtures;
pub mod test_run;
pub mod util;
pub mod workload;

pub mod parts;

pub mod cluster;

pub mod faults;
pub mod install;

pub mod client;

pub use cluster::TestCluster;
pub use cluster::images::Image;
pub use fixtures::namespace::Namespace;
