//! The results of checks, and how they are printed.

use std::fmt;

use serde::Serialize;

use crate::client::cluster::refusal_code;
pub(crate) use crate::render::finding::{Finding, Level, manual};

#[derive(Debug, Serialize)]
pub(crate) struct Section {
    pub(crate) subject: String,
    pub(crate) findings: Vec<Finding>,
}

impl Finding {
    /// A check that could not run. A missing permission says nothing about Decree, so it is only a warning.
    pub(crate) fn unchecked(what: &str, error: &anyhow::Error) -> Self {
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

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.subject)?;
        for finding in &self.findings {
            writeln!(f, "{finding}")?;
        }
        Ok(())
    }
}
