//! The rules of a replicating class.

use serde::{Deserialize, Serialize};

/// Selects requests that become commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    /// HTTP methods, in upper case.
    pub methods: Vec<String>,
    /// Path prefix, matched at a segment boundary. It may have [wildcards](crate::pattern).
    pub path_prefix: String,
}
