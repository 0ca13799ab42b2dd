//! The results of checks, and how they are printed.

use std::fmt;

use decree_operator::model::reasons::Group;
use serde::Serialize;
use serde::ser::SerializeStruct;

use crate::client::cluster::refusal_code;
use crate::render::diagnosis::Diagnosis;
pub(crate) use crate::render::finding::{Finding, Level, details, remedy};

/// What a check of the installation, of pod creation or of the token keys is about.
pub(crate) const SERVING: &[Group] = &[Group::NotServing];

#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) subject: String,
    pub(crate) diagnosis: Diagnosis,
}

impl Serialize for Section {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut section = serializer.serialize_struct("Section", 2)?;
        section.serialize_field("subject", &self.subject)?;
        section.serialize_field("findings", &self.diagnosis.findings)?;
        section.end()
    }
}

impl Finding {
    /// A check that could not run. A missing permission says nothing about Decree, so it is only a warning.
    /// `left_open` are the questions that the check would have helped to answer.
    pub(crate) fn unchecked(what: &str, left_open: &'static [Group], error: &anyhow::Error) -> Self {
        let message = format!("Cannot check {what}: {error:#}");
        let finding = match refusal_code(error) {
            Some(403) => Self::warning(
                "NotChecked",
                message,
                "Ask for that permission, or for an administrator's check.",
            ),
            _ => Self::failure("NotChecked", message, "Check the connection to the cluster, and try again."),
        };
        Self { left_open, ..finding }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.subject)?;
        f.write_str(&self.diagnosis.describe_problems())?;
        let mut passed =
            self.diagnosis.findings.iter().filter(|finding| finding.level == Level::Ok).peekable();
        if passed.peek().is_some() {
            writeln!(f, "Passed:")?;
        }
        for finding in passed {
            writeln!(f, "{finding}")?;
        }
        Ok(())
    }
}
