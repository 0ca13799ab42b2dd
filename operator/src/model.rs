//! What an engine's spec means: its validation, the credentials that it references and the sidecar
//! configuration that it renders to. No I/O. The `decree` command uses this module too.

pub(crate) mod aws_iam;
pub(crate) mod batch;
pub mod conditions;
pub mod credentials;
pub(crate) mod duration;
mod enrichment_paths;
#[cfg(not(decree_quickstart))]
#[cfg_attr(not(feature = "controller"), allow(dead_code))]
pub(crate) mod env_defaults;
pub mod feature_files;
#[cfg(not(decree_quickstart))]
#[cfg(feature = "controller")]
pub(crate) mod import;
pub(crate) mod lent_headers;
pub mod local_api;
#[cfg(not(decree_quickstart))]
pub mod mesh;
mod pod_identity;
pub mod pulsar;
pub mod quantity;
pub mod reasons;
pub(crate) mod removed_spellings;
pub mod resync;
mod rules;
pub mod secrets;
pub mod sidecar_config;
pub mod skip;
pub mod snapshot_locations;
pub mod spec;
pub mod subscriptions;
pub mod validate;
