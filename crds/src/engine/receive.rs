//! `spec.agents[].receive` and `startAt`: which of the log's commands a class gets.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects the commands that have one of the types or match one of the rules.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receive {
    /// Exact CloudEvents types, at most 32. Decree's own are `dev.decree.schedule` for a scheduled command,
    /// `dev.decree.totals` for totals, `dev.decree.http` for a replicated request, and `dev.decree.command` for
    /// a command without a type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 128)))]
    pub types: Vec<String>,
    /// HTTP requests, including scheduled ones. At most 16 rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub rules: Vec<ReceiveRule>,
}

/// Selects HTTP requests.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReceiveRule {
    /// HTTP methods to match, at most 8. Case is ignored. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 20), pattern(r"^[A-Za-z][A-Za-z-]*$")))]
    pub methods: Vec<String>,
    /// Path prefix to match, as in `replicate.rules`.
    #[schemars(length(min = 1, max = 256))]
    #[x_kube(validation = Rule::new("self.startsWith('/') && !self.contains('?') && !self.contains('#') && !self.contains('|') && !self.contains('[')")
        .message("pathPrefix must begin with /, must not contain ? or #, and is not a regular expression. Use * for a variable segment, for example /v1/*/items"))]
    pub path_prefix: String,
}

/// Where in the log a class starts. Beginning: the class applies the whole log. Now: it starts empty at the
/// position where it is added. A class that you add to an existing engine requires Now. Cannot be changed.
/// Default: Beginning. See docs/reference/lifecycle.md#add-a-class.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartAt {
    /// At the log's first entry.
    #[default]
    Beginning,
    /// At the entry that adds the class.
    Now,
}
