//! What a response has in addition if it is recorded as a stream, and how its body is divided. No I/O.
//!
//! The types are stored with postcard, so their fields and the order of their variants are a format.

use std::ops::Range;

use bytes::Bytes;
use decree_wire::hook::QUIET_HEADER;
use serde::{Deserialize, Serialize};

/// Limit on an encoded [`StreamHead`], which must fit in one entry. A response with a larger one is recorded whole.
pub(crate) const MAX_HEAD_BYTES: usize = 32 << 10;

/// The shortest frame: its two lengths and two checksums.
const MIN_FRAME_BYTES: usize = 16;
const LINE_TYPES: [&str; 8] = [
    "application/json-lines",
    "application/jsonl",
    "application/jsonlines",
    "application/ndjson",
    "application/stream+json",
    "application/x-jsonl",
    "application/x-jsonlines",
    "application/x-ndjson",
];

/// What the application receives at a time. The hooks divide a stream by the same rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unit {
    /// Ends after LF LF, or after LF CR LF.
    Event,
    /// Ends after LF.
    Line,
    /// Begins with its length, as AWS sends it. From generator 8.
    Frame,
}

impl Unit {
    /// `None` if a response with this `Content-Type` is not a stream.
    pub(crate) fn of_content_type(content_type: &str) -> Option<Self> {
        let media = content_type.split(';').next()?.trim().to_ascii_lowercase();
        match media.as_str() {
            "text/event-stream" => Some(Self::Event),
            "application/vnd.amazon.eventstream" => Some(Self::Frame),
            media => LINE_TYPES.contains(&media).then_some(Self::Line),
        }
    }

    /// The value of the header `decree-stream`.
    pub(crate) fn header_value(self) -> &'static str {
        match self {
            Self::Event => "events",
            Self::Line => "lines",
            Self::Frame => "frames",
        }
    }

    /// Whether `text` is a whole event or line.
    fn is_complete(self, text: &[u8]) -> bool {
        match self {
            Self::Event => text.ends_with(b"\n\n") || text.ends_with(b"\n\r\n"),
            _ => text.ends_with(b"\n"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StreamEnd {
    Complete,
    /// The upstream broke it off, or it exceeded a limit.
    Broken,
    /// The agent that made the call fell silent.
    CallerLost,
    /// Its command ended first, because the application had stopped reading.
    Abandoned,
    /// Its command was canceled. From protocol level 23.
    Canceled,
}

impl StreamEnd {
    /// Whether the command's next attempt repeats the call. No attempt follows an abandoned stream in a live replica, so
    /// none may follow it in a replay.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Broken | Self::CallerLost)
    }
}

/// What is known of a stream from its first piece on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamHead {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, Bytes)>,
    pub(crate) unit: Unit,
}

impl StreamHead {
    /// Whether it is committed without waiting for the first unit, and its reads are not ordered.
    pub(crate) fn is_quiet(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == QUIET_HEADER)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        // This cannot fail on bytes in memory.
        postcard::to_stdvec(self).unwrap_or_default()
    }

    pub(crate) fn decode(encoded: &[u8]) -> Option<Self> {
        postcard::from_bytes(encoded).ok()
    }
}

/// Finds the units in a body that grows. It looks at each byte once.
#[derive(Debug)]
pub(crate) struct Splitter {
    unit: Unit,
    start: usize,
    scanned: usize,
}

impl Splitter {
    pub(crate) fn new(unit: Unit) -> Self {
        Self { unit, start: 0, scanned: 0 }
    }

    /// The length of the units so far.
    pub(crate) fn consumed(&self) -> usize {
        self.start
    }

    /// The next complete unit. `body` must begin with the one that was passed before.
    pub(crate) fn next_unit(&mut self, body: &[u8]) -> Option<Range<usize>> {
        if self.unit == Unit::Frame {
            let length = u32::from_be_bytes(*body[self.start..].first_chunk()?) as usize;
            let end = self.start + length.max(MIN_FRAME_BYTES);
            return if end <= body.len() { self.take_until(end) } else { None };
        }
        while self.scanned < body.len() {
            let line_feed = body[self.scanned..].iter().position(|byte| *byte == b'\n');
            self.scanned = line_feed.map_or(body.len(), |offset| self.scanned + offset + 1);
            if self.unit.is_complete(&body[self.start..self.scanned]) {
                return self.take_until(self.scanned);
            }
        }
        None
    }

    /// Like [`Self::next_unit`] for a body that has ended. The bytes that are left are one last unit.
    pub(crate) fn next_unit_or_rest(&mut self, body: &[u8]) -> Option<Range<usize>> {
        self.next_unit(body).or_else(|| self.take_until(body.len()))
    }

    fn take_until(&mut self, end: usize) -> Option<Range<usize>> {
        let start = std::mem::replace(&mut self.start, end);
        (start < end).then_some(start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_do_not_depend_on_how_the_body_arrives() {
        let events = ["data: 1\n\n", "\na: 2\nb: 3\r\n\r\n", ": ping\n\n", "\n\n", "data: 4\r\rrest\n"];
        let lines = ["{}\n", "\n", "[]\r\n", "{"];
        for (unit, expected) in [(Unit::Event, &events[..]), (Unit::Line, &lines[..])] {
            let body = expected.concat();
            for step in 1..=body.len() {
                let mut splitter = Splitter::new(unit);
                let mut units = Vec::new();
                for length in (0..body.len()).step_by(step) {
                    units.extend(std::iter::from_fn(|| splitter.next_unit(&body.as_bytes()[..length])));
                }
                units.extend(std::iter::from_fn(|| splitter.next_unit_or_rest(body.as_bytes())));
                let units: Vec<_> = units.into_iter().map(|range| &body[range]).collect();
                assert_eq!(units, expected, "in steps of {step}");
            }
        }
    }

    #[test]
    fn only_events_and_json_lines_are_streams() {
        let types = ["Text/Event-Stream ; charset=utf-8", "application/x-ndjson", "application/json", ""];
        assert_eq!(types.map(Unit::of_content_type), [Some(Unit::Event), Some(Unit::Line), None, None]);
    }

    #[test]
    fn the_encoding_of_a_head_is_stable() {
        let head = StreamHead { status: 200, headers: vec![("a".into(), "b".into())], unit: Unit::Line };
        assert_eq!(head.encode(), b"\xc8\x01\x01\x01a\x01b\x01");
        assert_eq!(StreamHead::decode(&head.encode()), Some(head));
    }

    #[test]
    fn a_frame_ends_after_its_length() {
        let frame =
            |length: u8| [&[0, 0, 0, length][..], &vec![b'\n'; usize::from(length.max(16)) - 4]].concat();
        let body = [frame(20), frame(0), frame(30)].concat();
        let mut splitter = Splitter::new(Unit::Frame);
        let units: Vec<_> =
            (0..body.len()).filter_map(|arrived| splitter.next_unit(&body[..arrived])).collect();
        assert_eq!(units, [0..20, 20..36]);
        assert_eq!(splitter.next_unit(&body), Some(36..66));
    }
}
