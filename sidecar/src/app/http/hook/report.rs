//! What a hook says about its process and its handlers. See [`decree_wire::hook`].

use bytes::Bytes;
use http::HeaderMap;

use crate::app::HookRefusal;

const PROCESS: &str = "decree-hook-process";
const RUNNING: &str = "decree-hook-running";
const OTHER: &str = "decree-hook-other";
const REFUSED: &str = "decree-hook-refused";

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

/// Whether the hook has kept the request from the application, and responded itself.
pub(crate) fn is_refusal(headers: &HeaderMap) -> bool {
    headers.contains_key(REFUSED)
}

/// The refusal in a response with these `headers`, if it is one.
pub(in crate::app) fn refusal(headers: &[(String, Bytes)]) -> Option<HookRefusal> {
    let value = |wanted| headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| &value[..]);
    let text = |name| String::from_utf8_lossy(value(name).unwrap_or_default());
    Some(match value(REFUSED)? {
        b"handler" => HookRefusal::Handlers(labels(&text(RUNNING))),
        _ => HookRefusal::OtherProcess(text(PROCESS).into_owned()),
    })
}

fn labels(list: &str) -> Vec<String> {
    list.split_whitespace().map(str::to_owned).collect()
}
