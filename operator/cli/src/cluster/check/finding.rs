//! The results of checks, and how they are printed.

use std::fmt;

use serde::Serialize;

use crate::cluster::client::refusal_code;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    Warning,
    Failure,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    /// A heading of the troubleshooting page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fix: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Section {
    pub(super) subject: String,
    pub(super) findings: Vec<Finding>,
}

impl Finding {
    pub(super) fn ok(message: impl Into<String>) -> Self {
        Self { level: Level::Ok, reason: None, message: message.into(), fix: None }
    }

    pub(super) fn failure(reason: &str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Failure,
            reason: Some(reason.into()),
            message: message.into(),
            fix: Some(fix.into()),
        }
    }

    pub(super) fn warning(reason: &str, message: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { level: Level::Warning, ..Self::failure(reason, message, fix) }
    }

    /// A check that could not run. A missing permission says nothing about Decree, so it is only a warning.
    pub(super) fn unchecked(what: &str, error: &anyhow::Error) -> Self {
        let message = format!("Cannot check {what}: {error:#}");
        match refusal_code(error) {
            Some(403) => Self::warning(
                "NotChecked",
                message,
                "Ask for that permission, or for an administrator's check.",
            ),
            _ => Self::failure("NotChecked", message, "Check the connection to the cluster, and try again."),
        }
    }
}

/// A pointer to the reason's section in the manual.
pub(super) fn manual(reason: &str) -> String {
    format!("See docs/troubleshooting.md#{}.", reason.to_lowercase())
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.subject)?;
        for Finding { level, reason, message, fix } in &self.findings {
            let label = match level {
                Level::Ok => "ok",
                Level::Warning => "warn",
                Level::Failure => "FAIL",
            };
            let reason = reason.as_ref().map(|reason| format!("{reason}: ")).unwrap_or_default();
            writeln!(f, "  {label:4}  {reason}{message}")?;
            if let Some(fix) = fix {
                writeln!(f, "        Fix: {fix}")?;
            }
        }
        Ok(())
    }
}
