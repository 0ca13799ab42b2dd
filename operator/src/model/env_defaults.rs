//! The Secret that gives empty defaults to the variables to which an injected `NODE_OPTIONS` refers.
//!
//! The kubelet leaves a reference to an undefined variable as it is, and Node ignores every option after such a word.
//! Only an earlier `envFrom` source can supply a default for a later one. It is a Secret because the operator has no
//! access to ConfigMaps.

use decree_crds::labels;

/// The variables that the Secret defines.
pub(crate) const VARIABLES: [&str; 2] = ["NODE_OPTIONS", "DECREE_ORIGINAL_NODE_OPTIONS"];

/// An engine's name has no dot, so this is never the name of another engine's Secret.
pub(crate) fn name(engine: &str) -> String {
    format!("{}.env", labels::config_secret(engine))
}
