//! `app.deterministic`: the hook that gives commands the same clock and random numbers in every replica.

use decree_wire::hook;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::receive::ReceiveRule;

/// Settings of the hook in the application's runtime.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deterministic {
    /// The application's runtime: Python (3.9 or later), Node (20 or later) or Java (17 or later).
    pub runtime: Runtime,
    /// The rules that derive a command's values: 2, or 4 to 8. From 8 on, every call is recorded. From 4 on, values do not depend on one-time work,
    /// short waits or the order in which parallel work finishes. Below 5, signatures can reveal their key.
    /// Changes are recorded in the log and apply from that position. Default: the newest that the log's protocol level
    /// has. A class keeps its generator if that is below 5, or if the engine has `decree.dev/max-protocol-level`. See
    /// docs/how-to/upgrade.md#generators.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 8))]
    pub generator: Option<i32>,
    /// From generator 5, later commands and snapshots wait for a handler that goes on after its response. These rules,
    /// at most 16, select the requests for which nothing waits. Their handlers must not change the state after they
    /// respond. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub detached: Vec<ReceiveRule>,
    /// Up to 32 addresses, as `HOST:PORT`, that commands reach directly, in any protocol. Every replica and every replay
    /// repeats such a call, so list only those that change nothing. Changes are recorded in the log and apply from that
    /// position. See docs/how-to/direct-calls.md.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 261)))]
    pub allow_direct: Vec<String>,
    /// The `PYTHONPATH` that the image sets, if any. Injection cannot see it, and would otherwise replace it. A value
    /// in the container's `env` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub python_path: Option<String>,
    /// The `NODE_OPTIONS` that the image sets, if any. Injection cannot see them, and would otherwise replace them. A
    /// value in the container's `env` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub node_options: Option<String>,
    /// The `JAVA_TOOL_OPTIONS` that the image sets, if any. Injection cannot see them, and would otherwise replace them.
    /// A value in the container's `env` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub java_tool_options: Option<String>,
}

impl Deterministic {
    /// Settings for an image that sets none of these variables.
    pub fn new(runtime: Runtime) -> Self {
        Self {
            runtime,
            generator: None,
            detached: Vec::new(),
            allow_direct: Vec::new(),
            python_path: None,
            node_options: None,
            java_tool_options: None,
        }
    }
}

/// A runtime for which Decree has a hook.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Runtime {
    /// Python.
    Python,
    /// Node.js.
    Node,
    /// The JVM.
    Java,
}

impl From<Runtime> for hook::Runtime {
    fn from(runtime: Runtime) -> Self {
        match runtime {
            Runtime::Python => Self::Python,
            Runtime::Node => Self::Node,
            Runtime::Java => Self::Java,
        }
    }
}
