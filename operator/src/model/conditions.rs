//! Problems, which keep an engine or group from being ready, and warnings, which do not.

/// The phrase by which the evictor's dry run recognizes the webhook's rejection. Do not reword it: during an upgrade,
/// an operator of another version may serve the request.
#[cfg(not(decree_quickstart))]
pub(crate) const UNKNOWN_ENGINE: &str = "no DecisionEngine named";

/// A failure that keeps an engine from being provisioned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// A CamelCase name, used as the condition type, the reason of `Ready`, the Event reason and a metric
    /// label.
    pub reason: &'static str,
    /// What happened and what to do. Must be stable across retries, or each retry would write the status.
    pub message: String,
    /// How the problem gets resolved.
    pub cure: Resolution,
}

/// Formats a sorted, deduplicated list of at most ten names, to keep messages short.
pub fn format_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    const MAX_NAMES: usize = 10;
    let mut names: Vec<&str> = names.into_iter().collect();
    names.sort_unstable();
    names.dedup();
    let omitted = names.len().saturating_sub(MAX_NAMES);
    let shown = names.iter().take(MAX_NAMES).copied().collect::<Vec<_>>().join(", ");
    if omitted == 0 { shown } else { format!("{shown} and {omitted} more") }
}

/// Collects the validation errors of a spec.
#[derive(Debug, Default)]
pub(crate) struct ValidationErrors(Vec<String>);

impl ValidationErrors {
    /// Adds `error` unless `condition` is true.
    pub(crate) fn require(&mut self, condition: bool, error: impl Into<String>) {
        if !condition {
            self.0.push(error.into());
        }
    }

    /// Adds `error` in place of the earlier errors about `field`.
    pub(crate) fn replace(&mut self, field: &str, error: String) {
        self.0.retain(|earlier| earlier.split(' ').next() != Some(field));
        self.0.push(error);
    }

    /// Joins all errors into one message. Returns `None` if there are none.
    pub(crate) fn into_message(self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.0.join("; "))
    }
}

/// How a problem gets resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// An administrator must act. Reported as `Stalled`. The operator keeps checking and recovers once the
    /// cause is fixed.
    Person,
    /// It may resolve on its own. Reported as `Reconciling`.
    Time,
}

/// A warning about a provisioned engine, reported as a condition that is present only while it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The condition's reason, and its type unless the reason [shares one](super::reasons::Trait::SharedCondition).
    pub reason: &'static str,
    /// What happened and what to do.
    pub message: String,
}

impl From<Problem> for Alert {
    fn from(Problem { reason, message, .. }: Problem) -> Self {
        Self { reason, message }
    }
}

impl Problem {
    /// A problem that an administrator must fix.
    pub(crate) fn needs_action(reason: &'static str, message: String) -> Self {
        Self { reason, message, cure: Resolution::Person }
    }

    /// A problem that may resolve on its own.
    pub(crate) fn transient(reason: &'static str, message: String) -> Self {
        Self { reason, message, cure: Resolution::Time }
    }
}

/// Group conditions that are also shown on the engine.
pub(crate) const ENGINE_CONDITIONS: [&str; 3] = ["LogEphemeral", "QuorumLost", "Recovered"];
