//! Names the handlers of commands, and knows how long they have been seen running after their responses. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::key::Key;
use decree_wire::position::Position;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tokio::time::Instant;

/// The key of a command that conflicts with every other.
pub(crate) const ANY_KEY: &str = "*";
/// A hook lists up to 16 labels in one header.
const MAX_LABEL_BYTES: usize = 160;
const MAX_RUNNING: usize = 1024;
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b',');
/// How long an overdue handler is reported.
const WARNING_TIME: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(crate) struct Handlers {
    /// Tells the attempts at one command apart.
    count: u64,
    /// When each label was first seen.
    running: BTreeMap<String, Instant>,
    /// None was running at the last look, and no command has followed.
    pub(crate) have_ended: bool,
    overdue_at: Option<Instant>,
}

impl Handlers {
    /// The label for the handler of a command that is about to be delivered. `offset` is that of its slot.
    pub(crate) fn begin(&mut self, position: Position, request: &str, offset: Option<u64>) -> String {
        self.count += 1;
        self.have_ended = false;
        let slot = offset.map(|offset| format!("{offset}.")).unwrap_or_default();
        let mut label = format!("{slot}{}:{position}:{}", self.count, utf8_percent_encode(request, ESCAPED));
        label.truncate(MAX_LABEL_BYTES);
        label
    }

    /// Takes note of some `running` handlers. Returns those that have been seen for `limit`.
    pub(crate) fn overdue<'a>(&mut self, running: &'a [String], limit: Duration) -> Vec<&'a str> {
        let now = Instant::now();
        let mut overdue = Vec::new();
        for label in running {
            if now - *self.running.entry(label.clone()).or_insert(now) >= limit {
                overdue.push(label.as_str());
                self.note_overdue();
            }
        }
        if self.running.len() > MAX_RUNNING {
            self.running.retain(|label, seen| running.contains(label) || now - *seen < limit / 2);
        }
        overdue
    }

    /// Counts a handler's time only from `since`.
    pub(crate) fn postpone(&mut self, label: &str, since: Instant) {
        if let Some(seen) = self.running.get_mut(label) {
            *seen = since.max(*seen);
        }
    }

    pub(crate) fn note_overdue(&mut self) {
        self.overdue_at = Some(Instant::now());
    }

    /// Forgets every handler but the `running` ones.
    pub(crate) fn retain(&mut self, running: &[String]) {
        self.running.retain(|label, _| running.contains(label));
    }

    /// Returns `true` once, when no handler has been overdue for a while.
    pub(crate) fn take_expired_warning(&mut self) -> bool {
        self.overdue_at.take_if(|time| time.elapsed() >= WARNING_TIME).is_some()
    }
}

/// A command's key as the hook gets it.
pub(crate) fn key_field(key: Option<Key>) -> String {
    key.map_or_else(|| ANY_KEY.into(), |key| key.to_string())
}

pub(crate) fn position(label: &str) -> Option<Position> {
    label.split(':').nth(1)?.parse().ok().map(Position)
}

/// The method and path in a label.
pub(crate) fn request(label: &str) -> Option<String> {
    Some(percent_decode_str(label.splitn(3, ':').nth(2)?).decode_utf8_lossy().into_owned())
}

/// What the handler with this label handles, as in "the handler of ...".
pub(crate) fn describe(label: &str) -> String {
    match position(label).zip(request(label)) {
        Some((position, request)) => format!("the command at position {position} ({request})"),
        None => "the request that loaded a snapshot".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_handler_is_overdue_from_when_it_was_first_seen() {
        let limit = Duration::from_secs(30);
        let mut handlers = Handlers::default();
        let [first, retry] = [(); 2].map(|()| handlers.begin(Position(7), "POST /a b:é", Some(257)));
        assert!(first.starts_with("257.") && first.is_ascii() && !first.contains(' '));
        assert_eq!(describe(&first), "the command at position 7 (POST /a b:é)");
        assert!(handlers.overdue(std::slice::from_ref(&first), limit).is_empty());
        tokio::time::advance(limit).await;
        assert_eq!(handlers.overdue(&[first.clone(), retry], limit), [&first]);

        assert!(!handlers.take_expired_warning());
        tokio::time::advance(WARNING_TIME).await;
        assert!(handlers.take_expired_warning());
    }
}
