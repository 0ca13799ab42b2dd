//! What a hook says about its process and its handlers. See [`decree_wire::hook`].

use bytes::Bytes;
use http::HeaderMap;

use crate::app::DeliveryError;

const PROCESS: &str = "decree-hook-process";
const RUNNING: &str = "decree-hook-running";
const OTHER: &str = "decree-hook-other";
const REFUSED: &str = "decree-hook-refused";

/// The details of a [`DeliveryError::NotConnected`] that stand for a [`Refusal`], because that enum cannot gain a variant.
const PROCESS_PREFIX: &str = "another process received it: ";
const HANDLERS_PREFIX: &str = "earlier handlers are running: ";

/// The response to a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) process: String,
    /// The process that the probe asked about is another one, and still runs.
    pub(crate) is_other_running: bool,
    /// The labels of the handlers that have not ended.
    pub(crate) running: Vec<String>,
}

impl Report {
    /// `None` for a hook that predates generator 5.
    pub(super) fn read(headers: &HeaderMap) -> Option<Self> {
        let text = |name| headers.get(name)?.to_str().ok();
        let process = text(PROCESS).filter(|process| !process.is_empty() && !process.contains(' '))?;
        Some(Self {
            process: process.to_owned(),
            is_other_running: headers.contains_key(OTHER),
            running: labels(text(RUNNING).unwrap_or_default()),
        })
    }
}

/// Why the hook has kept a request from the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// This process received it, and is not the one that it named.
    OtherProcess(String),
    /// The handlers with these labels block the command.
    Handlers(Vec<String>),
}

impl Refusal {
    pub(crate) fn is_in(headers: &HeaderMap) -> bool {
        headers.contains_key(REFUSED)
    }

    /// The error of a delivery whose response has these `headers`, if it is a refusal.
    pub(in crate::app) fn error(headers: &[(String, Bytes)]) -> Option<DeliveryError> {
        let value = |wanted| headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| &value[..]);
        Some(DeliveryError::NotConnected(match value(REFUSED)? {
            b"handler" => {
                format!("{HANDLERS_PREFIX}{}", String::from_utf8_lossy(value(RUNNING).unwrap_or_default()))
            }
            _ => format!("{PROCESS_PREFIX}{}", String::from_utf8_lossy(value(PROCESS).unwrap_or_default())),
        }))
    }

    pub(crate) fn of(error: &DeliveryError) -> Option<Self> {
        let DeliveryError::NotConnected(detail) = error else { return None };
        match detail.strip_prefix(HANDLERS_PREFIX) {
            Some(running) => Some(Self::Handlers(labels(running))),
            None => detail.strip_prefix(PROCESS_PREFIX).map(|process| Self::OtherProcess(process.into())),
        }
    }
}

fn labels(list: &str) -> Vec<String> {
    list.split_whitespace().map(str::to_owned).collect()
}
