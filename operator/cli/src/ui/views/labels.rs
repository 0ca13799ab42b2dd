//! Short labels that several views show.

use decree_crds::engine::status::Digests;
use decree_sidecar::inspect::CommandResult;
use jiff::Timestamp;
use maud::{Markup, html};

use crate::render::html::{Tone, badge};
use crate::util::output::excerpt;

const REQUEST_LENGTH: usize = 160;

pub(super) fn time(milliseconds: i64) -> Markup {
    html! {
        @if let Ok(instant) = Timestamp::from_millisecond(milliseconds) {
            time datetime=(instant.to_string()) { (instant.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()) }
        }
    }
}

/// The request line, or the type of a command that is no HTTP request.
pub(super) fn request_line(method: Option<&str>, target: Option<&str>, kind: &str) -> String {
    match method.zip(target) {
        Some((method, target)) => excerpt(&format!("{method} {target}"), REQUEST_LENGTH),
        None if kind.is_empty() => "Malformed record".into(),
        None => excerpt(kind, REQUEST_LENGTH),
    }
}

pub(super) fn outcome(result: &CommandResult, status: Option<u16>, is_aborted: bool) -> (Tone, String) {
    match (result, status) {
        (CommandResult::Duplicate { .. }, _) => (Tone::Neutral, "duplicate".into()),
        (CommandResult::Reused { .. }, _) => (Tone::Warning, "reused ID".into()),
        (CommandResult::Void { .. }, _) => (Tone::Warning, "void".into()),
        (CommandResult::Skipped, _) => (Tone::Bad, "skipped".into()),
        (_, Some(status)) if is_aborted => (Tone::Bad, format!("{status}, aborted")),
        (_, Some(status)) => (Tone::of_status(status), status.to_string()),
        (CommandResult::Ordered, None) => (Tone::Info, "ordered".into()),
        (other, None) => (Tone::Neutral, other.to_string()),
    }
}

pub(super) fn agreement(digests: Digests) -> Markup {
    match digests {
        Digests::Equal => badge(Tone::Good, "Agents agree"),
        Digests::Diverged => badge(Tone::Bad, "Diverged"),
        Digests::Unknown => html! {},
    }
}
