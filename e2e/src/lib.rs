//! The bed: a real Kubernetes cluster and, unless it is to have none, a real Kafka on one machine, for the tests and the
//! demo, as a library.
//!
//! ```text
//!   decree-<bed>-switch (network namespace, no uplink)
//!   ┌──────────────────────────────────────────────────────────────┐
//!   │ etcd  kube-apiserver  controller-manager  scheduler          │
//!   │ CoreDNS  kube-proxy  and whoever calls `Bed::enter`          │
//!   │                    br0  10.77.0.1                            │
//!   └──┬─────────┬─────────┬──────────┬─────────┬─────────┬────────┘
//!    node1     node2     node3      kafka1    kafka2    kafka3     a network namespace each
//!    .101      .102      .103       .11       .12       .13
//!    containerd, kubelet, kube-proxy    a broker that is a controller too
//!    pods 10.78.<node>.0/24
//! ```
//!
//! A bed is made of [`parts`], built once into a cache. [`TestCluster::up`] starts them, [`TestCluster::up_without_kafka`] all but the
//! brokers, [`TestCluster::attach`] finds a running one, [`TestCluster::down`] leaves nothing. A test takes a [`crate::fixtures::namespace::Namespace`] of
//! its own and works through [`crate::cluster::kubectl`], [`crate::cluster::kafka`], [`crate::cluster::images`] and [`faults`]. It puts engines and applications there
//! from [`crate::fixtures::manifests`], speaks to them with a [`client`] and through [`crate::fixtures::agents`], and has what it heard judged by a
//! [`crate::client::history`], as [`crate::checkers::linearizable`], or by a [`crate::checkers::fold`] over the log.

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
