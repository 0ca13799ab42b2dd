//! Rust types for Decree's custom resources, [`DecisionEngine`] and [`ConsensusGroup`].
//!
//! The CRDs in the Helm chart are generated from these types. Doc comments on fields become the text of
//! `kubectl explain`, so they are written for cluster users and contain no Rust links. [`labels`] defines the
//! labels, annotations and derived object names.
//!
//! ```
//! let engine: decree_crds::DecisionEngine = serde_yaml::from_str(
//!     "
//!     apiVersion: decree.dev/v1alpha1
//!     kind: DecisionEngine
//!     metadata: {name: payments}
//!     spec:
//!       consensusGroup: {name: payments}
//!       agents:
//!       - {class: rules, app: {port: 8181}}
//!     ",
//! )?;
//! assert_eq!(engine.spec.agents[0].class, "rules");
//! # Ok::<(), serde_yaml::Error>(())
//! ```
#![warn(missing_docs)]
#![allow(unreachable_pub)] // KubeSchema copies each type into a function, where `pub` is unreachable

#[cfg(decree_quickstart)]
extern crate self as k8s_openapi;
#[cfg(decree_quickstart)]
extern crate self as kube;
#[cfg(decree_quickstart)]
extern crate self as schemars;

pub mod engine;
pub mod group;
pub mod labels;
#[cfg(any(test, decree_quickstart))]
#[doc(hidden)]
pub mod without_kube;

pub use engine::{DecisionEngine, DecisionEngineSpec};
pub use group::{ConsensusGroup, ConsensusGroupSpec};
#[cfg(decree_quickstart)]
pub use without_kube::*;
