//! The Secrets that give empty defaults to the variables to which injected runtime options refer.
//!
//! The kubelet leaves a reference to an undefined variable as it is. Node ignores every option after such a word, and
//! the JVM does not start. Only an earlier `envFrom` source can supply a default for a later one. It is a Secret because
//! the operator has no access to ConfigMaps. Each runtime has its own, because a default replaces the image's value.

use decree_crds::labels;
use decree_wire::hook::Runtime;

/// The defaults for one runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EnvDefaults {
    suffix: &'static str,
    /// The variables that the Secret defines.
    pub(crate) variables: [&'static str; 2],
}

impl EnvDefaults {
    /// Python needs none, because it ignores a directory that does not exist.
    pub(crate) fn of(runtime: Runtime) -> Option<Self> {
        match runtime {
            Runtime::Node => {
                Some(Self { suffix: "env", variables: ["NODE_OPTIONS", "DECREE_ORIGINAL_NODE_OPTIONS"] })
            }
            Runtime::Java => Some(Self {
                suffix: "java-env",
                variables: ["JAVA_TOOL_OPTIONS", "DECREE_ORIGINAL_JAVA_TOOL_OPTIONS"],
            }),
            _ => None,
        }
    }

    /// An engine's name has no dot, so this is never the name of another engine's Secret.
    pub(crate) fn secret_name(self, engine: &str) -> String {
        format!("{}.{}", labels::config_secret(engine), self.suffix)
    }
}
