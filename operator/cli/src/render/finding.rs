//! A statement about an engine's health, with what to do about it.

use std::fmt;

use decree_operator::model::reasons::{self, Group};
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    Ok,
    Warning,
    Failure,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    /// A reason in the catalog, of a production check, or from a newer version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    pub(crate) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fix: Option<String>,
    /// The group that its condition names, for a reason that the catalog does not have.
    #[serde(skip)]
    pub(crate) group: Option<Group>,
    /// The questions that it leaves open, if it is about a check that could not run.
    #[serde(skip)]
    pub(crate) left_open: &'static [Group],
}

impl Finding {
    pub(crate) fn ok(message: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            reason: None,
            message: message.into(),
            fix: None,
            group: None,
            left_open: &[],
        }
    }

    pub(crate) fn failure(reason: &str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Failure,
            reason: Some(reason.into()),
            message: message.into(),
            fix: Some(fix.into()),
            group: None,
            left_open: &[],
        }
    }

    pub(crate) fn warning(reason: &str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { level: Level::Warning, ..Self::failure(reason, message, fix) }
    }

    /// Empty for a check that has passed.
    pub(crate) fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }

    /// The finding and its fix, after a label of up to four characters.
    pub(super) fn labeled(&self, label: &str) -> String {
        let reason = self.reason.as_ref().map(|reason| format!("{reason}: ")).unwrap_or_default();
        let fix = self.fix.as_ref().map(|fix| format!("\n        Fix: {fix}")).unwrap_or_default();
        format!("  {label:4}  {reason}{}{fix}", self.message)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.level {
            Level::Ok => "ok",
            Level::Warning => "warn",
            Level::Failure => "FAIL",
        };
        f.write_str(&self.labeled(label))
    }
}

/// The catalog's remedy for a reason, and where to read more.
pub(crate) fn remedy(reason: &str) -> String {
    match reasons::find(reason).map(|row| row.remedy) {
        Some(Some(remedy)) => format!("{remedy} {}", details(reason)),
        Some(None) => details(reason),
        None => "Follow the message. This `decree` does not know the reason, so upgrade it for more advice."
            .into(),
    }
}

/// Names the command that prints a reason's entry in the manual.
pub(crate) fn details(reason: &str) -> String {
    format!("For details, run `decree reason {reason}`.")
}
