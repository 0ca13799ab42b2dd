//! The record format of the decisions topic.
//!
//! An entry is published unchanged, with extra headers that locate it in the log. An end marker closes an
//! incarnation.
//!
//! ```text
//!   entry       original headers · decree-position · decree-time · decree-term · decree-incarnation
//!               [· decree-proposal]
//!   control     the same, plus ce_id · ce_source
//!   settings    the same, plus decree-durability in a group with Published durability
//!   end marker  the same, plus decree-ended; the position is the last one kept, the incarnation is the writer's
//! ```

use decree_kafka::{Header, NewRecord, Record};
use decree_wire::ancestor::epoch_at;
use decree_wire::attributes::{RECORD_PREFIX, TYPE_CONTROL_PREFIX, header, name};
use decree_wire::control::Control;
use decree_wire::delivery::{format_time, parse_time};
use decree_wire::entry::Body;
use decree_wire::group::Durability;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record;
use serde_json::json;

use crate::backend::raft::leader::CommittedEntry;
use crate::backend::raft::storage::genesis::Genesis;

/// The durability header value on the settings entries of a group with `Published` durability.
const PUBLISHED: &str = "Published";

/// An entry's position and term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryLocation {
    pub(super) position: Position,
    pub(super) term: u64,
}

/// The meaning of a record, according to its headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// An entry, with the incarnation that assigned its position.
    Entry(Incarnation, Position),
    /// An end marker.
    End {
        /// The incarnation that ended.
        of: Incarnation,
        /// The incarnation that wrote the marker: the ended one itself, or a successor.
        by: Incarnation,
        /// Entries already on the topic after this position are no longer part of the log.
        last: Position,
    },
}

/// Parses a record's headers. Returns `None` if no group wrote it.
pub(super) fn kind(record: &Record) -> Option<RecordKind> {
    let position = text(record, header::POSITION)?.parse().ok().map(Position)?;
    let writer = Incarnation(text(record, header::INCARNATION)?.to_owned());
    Some(match ended(record) {
        Some(incarnation) => {
            RecordKind::End { of: Incarnation(incarnation.to_owned()), by: writer, last: position }
        }
        None => RecordKind::Entry(writer, position),
    })
}

/// Decodes a settings entry, including one in an unknown format. Returns `None` for any other entry. Ingested
/// proposals are never settings.
pub(super) fn settings(found: &Record) -> Option<Control> {
    if !is_settings(&found.headers) {
        return None;
    }
    let headers = found.headers.iter().map(|Header { name, value }| (name.clone(), value.clone())).collect();
    match record::decode(&record::Record { value: found.value.clone(), headers }) {
        Body::Control(control) => Some(control),
        Body::Command(_) | Body::Void(_) => None,
    }
}

fn is_settings(headers: &[Header]) -> bool {
    control_kind(headers) == Some("settings")
}

/// The kind of a control entry. An ingested proposal is never one.
fn control_kind(headers: &[Header]) -> Option<&str> {
    let event_type =
        last(headers, &format!("{RECORD_PREFIX}{}", name::TYPE))?.strip_prefix(TYPE_CONTROL_PREFIX);
    if last(headers, header::PROPOSAL).is_none() { event_type } else { None }
}

/// The `ce_source` of the records that a group originates.
fn source(incarnation: &Incarnation) -> String {
    format!("/decree/log/{incarnation}")
}

/// Returns the durability mode recorded on a settings entry. Older sidecars did not record it, so the default
/// is `Quorum`: acknowledged entries may be missing from the topic.
pub(super) fn durability(settings: &Record) -> Durability {
    match text(settings, header::DURABILITY) {
        Some(PUBLISHED) => Durability::Published,
        Some(_) | None => Durability::Quorum,
    }
}

/// Encodes an entry, labeled with the incarnation that assigned its position. That may be an earlier one.
pub(super) fn record(genesis: &Genesis, entry: &CommittedEntry) -> NewRecord {
    let incarnation = epoch_at(&genesis.incarnation, &genesis.ancestors, entry.position);
    let mut written = with_headers(incarnation, entry);
    if control_kind(&written.headers).is_some() {
        // These follow the position, so they are dropped when the entry is restored.
        let identity = record::event_identity(&source(incarnation), &entry.position.to_string());
        written.headers.extend(identity.into_iter().map(|(name, value)| Header { name, value }));
    }
    if genesis.durability == Durability::Published && is_settings(&written.headers) {
        written.headers.push(Header::new(header::DURABILITY, PUBLISHED));
    }
    written
}

fn with_headers(incarnation: &Incarnation, entry: &CommittedEntry) -> NewRecord {
    let CommittedEntry { position, log_time, term, record, proposal } = entry;
    let original =
        record.headers.iter().map(|(name, value)| Header { name: name.clone(), value: value.clone() });
    let mut headers: Vec<Header> = original.collect();
    let mut push = |name: &str, value: String| headers.push(Header::new(name, value));
    push(header::POSITION, position.to_string());
    push(header::TIME, format_time(*log_time));
    push(header::TERM, term.to_string());
    push(header::INCARNATION, incarnation.to_string());
    if let Some((topic, offset)) = proposal {
        push(header::PROPOSAL, format!("{topic}/{offset}"));
    }
    NewRecord { key: None, value: record.value.clone(), headers, timestamp: None }
}

/// Locates a record in the log that `genesis` describes. Returns `None` if it is not an entry of that log.
pub(super) fn location(genesis: &Genesis, record: &Record) -> Option<EntryLocation> {
    if ended(record).is_some() {
        return None;
    }
    let position = text(record, header::POSITION)?.parse().ok().map(Position)?;
    let incarnation = epoch_at(&genesis.incarnation, &genesis.ancestors, position);
    let is_own = text(record, header::INCARNATION)? == incarnation.0;
    let term = text(record, header::TERM)?.parse().ok()?;
    is_own.then_some(EntryLocation { position, term })
}

/// Decodes a record back into an entry. Returns `None` if it is not part of this log.
///
/// # Errors
/// Fails if Decree's headers are malformed.
pub(super) fn entry(genesis: &Genesis, found: Record) -> Result<Option<CommittedEntry>, String> {
    let Some(EntryLocation { position, term }) = location(genesis, &found) else { return Ok(None) };
    let malformed =
        |what: &str| format!("the record of position {position} at offset {}: {what}", found.offset);
    let time = text(&found, header::TIME).and_then(parse_time);
    let log_time = time.ok_or_else(|| malformed("the time header is missing or invalid"))?;
    // Decree's headers come last, starting with the position, and each appears once there.
    let reserved_from =
        found.headers.iter().rposition(|header| header.name == header::POSITION).unwrap_or_default();
    let reserved_headers = found.headers.get(reserved_from..).unwrap_or_default();
    let proposal = match reserved_headers.iter().find(|reserved| reserved.name == header::PROPOSAL) {
        None => None,
        Some(reserved) => {
            let at = reserved.value.as_deref().and_then(|value| std::str::from_utf8(value).ok());
            let at =
                at.and_then(|at| at.rsplit_once('/')).and_then(|(topic, at)| Some((topic, at.parse().ok()?)));
            let (topic, offset) = at.ok_or_else(|| malformed("the proposal header is invalid"))?;
            Some((topic.to_owned(), offset))
        }
    };
    let headers =
        found.headers.into_iter().take(reserved_from).map(|Header { name, value }| (name, value)).collect();
    let record = record::Record { value: found.value, headers };
    Ok(Some(CommittedEntry { position, log_time, term, record, proposal }))
}

/// Builds the end marker for incarnation `incarnation`.
///
/// The marker is a control entry that reuses the position of `last`, the last entry that is kept. A consumer
/// that deduplicates by position therefore drops the marker and nothing else.
pub(super) fn end(incarnation: &Incarnation, genesis: &Genesis, last: EntryLocation, now: i64) -> NewRecord {
    let value = json!({"ended": incarnation}).to_string();
    let event_type = format!("{TYPE_CONTROL_PREFIX}ended");
    let id = format!("ended-{incarnation}-{}", last.position);
    let headers = record::json_event(&event_type, &source(&genesis.incarnation), &id);
    let EntryLocation { position, term } = last;
    let record = record::Record { value: Some(value.into()), headers };
    let entry = CommittedEntry { position, log_time: now, term, record, proposal: None };
    let mut written = with_headers(&genesis.incarnation, &entry);
    written.headers.push(Header::new(header::ENDED, incarnation.to_string()));
    written
}

/// Returns the incarnation that the record ends, if it is an end marker. Only the last header counts, so a
/// client cannot forge one.
fn ended(record: &Record) -> Option<&str> {
    let reserved = record.headers.last().filter(|header| header.name == header::ENDED)?;
    std::str::from_utf8(reserved.value.as_deref()?).ok()
}

/// Whether the record is an end marker for incarnation `incarnation`.
pub(super) fn ends(incarnation: &Incarnation, record: &Record) -> bool {
    ended(record) == Some(&incarnation.0)
}

fn text<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    last(&record.headers, name)
}

/// Returns the last header with this name. That one is Decree's, because client headers come first.
fn last<'a>(headers: &'a [Header], name: &str) -> Option<&'a str> {
    let reserved = headers.iter().rev().find(|header| header.name == name)?;
    std::str::from_utf8(reserved.value.as_deref()?).ok()
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use decree_wire::ancestor::Ancestor;

    use super::*;

    fn genesis() -> Genesis {
        let before =
            Ancestor { incarnation: Incarnation("i".into()), base: Position(0), fork: Some(Position(7)) };
        Genesis { ancestors: vec![before], base: Position(1000), ..Genesis::fixed(Incarnation("j".into())) }
    }

    pub(in crate::backend::raft::mirror::kafka) fn entry(
        position: u64,
        proposal: Option<(String, u64)>,
    ) -> CommittedEntry {
        let original_headers =
            vec![(header::POSITION.to_owned(), Some(Bytes::from_static(b"99"))), ("x".into(), None)];
        let record = record::Record { value: Some(Bytes::from_static(b"{}")), headers: original_headers };
        CommittedEntry { position: Position(position), log_time: 1000, term: 3, record, proposal }
    }

    pub(in crate::backend::raft::mirror::kafka) fn read(written: NewRecord) -> Record {
        let NewRecord { key, value, headers, timestamp: _ } = written;
        Record { offset: 0, timestamp: 0, leader_epoch: None, key, value, headers }
    }

    #[test]
    fn a_record_is_located_by_decrees_headers_and_not_the_clients() {
        let written = super::record(&genesis(), &entry(7, Some(("id".into(), 8))));
        let line = |header: &Header| {
            let value = header.value.clone().unwrap_or_default();
            format!("{}={}", header.name, String::from_utf8(value.to_vec()).unwrap())
        };
        let expected = [
            "decree-position=99",
            "x=",
            "decree-position=7",
            "decree-time=1970-01-01T00:00:01.000Z",
            "decree-term=3",
            "decree-incarnation=i",
            "decree-proposal=id/8",
        ];
        assert_eq!(written.headers.iter().map(line).collect::<Vec<_>>(), expected);
        let read = read(written);
        let location_of_entry = Some(EntryLocation { position: Position(7), term: 3 });
        assert_eq!(location(&genesis(), &read), location_of_entry);
        assert_eq!(
            location(&Genesis::fixed(Incarnation("i".into())), &read),
            location_of_entry,
            "also in the epoch that wrote it"
        );
        assert_eq!(location(&Genesis::fixed(Incarnation("another".into())), &read), None);
        assert_eq!(location(&genesis(), &Record { headers: vec![], ..read }), None);
        let beyond = self::read(super::record(&Genesis::fixed(Incarnation("i".into())), &entry(8, None)));
        assert_eq!(location(&genesis(), &beyond), None, "the entry is past the fork point");
    }

    #[test]
    fn an_entry_round_trips_through_its_record() {
        for entry in [entry(7, Some(("a/b".into(), 8))), entry(7, None), entry(1008, None)] {
            let read = read(super::record(&genesis(), &entry));
            assert_eq!(super::entry(&genesis(), read), Ok(Some(entry)));
        }
        let mut malformed = read(super::record(&genesis(), &entry(7, Some(("id".into(), 8)))));
        malformed.headers.last_mut().unwrap().value = Some(Bytes::from_static(b"id/x"));
        assert!(super::entry(&genesis(), malformed).is_err());
    }

    #[test]
    fn a_control_entry_gets_an_identity_that_is_not_restored() {
        let barrier = Control::Barrier(decree_wire::control::Barrier { agent: "a".into() });
        let entry = CommittedEntry { record: record::encode_control(&barrier).unwrap(), ..entry(7, None) };
        let read = read(super::record(&genesis(), &entry));
        assert_eq!((text(&read, "ce_id"), text(&read, "ce_source")), (Some("7"), Some("/decree/log/i")));
        assert_eq!(super::entry(&genesis(), read), Ok(Some(entry)));
    }

    #[test]
    fn an_end_marker_is_recognized_and_cannot_be_forged_by_a_client() {
        let one = Incarnation("i".into());
        let other = Incarnation("j".into());
        let last = EntryLocation { position: Position(7), term: 3 };
        let end = read(end(&one, &Genesis::fixed(one.clone()), last, 2000));
        assert!(ends(&one, &end) && !ends(&other, &end) && location(&genesis(), &end).is_none());
        assert_eq!(location(&Genesis::fixed(one.clone()), &end), None, "a marker is not an entry");
        assert_eq!(kind(&end), Some(RecordKind::End { of: one.clone(), by: one.clone(), last: Position(7) }));
        let mut forged = entry(7, None);
        forged.record.headers.push((header::ENDED.to_owned(), Some(Bytes::from_static(b"i"))));
        assert!(!ends(&one, &read(super::record(&genesis(), &forged))));
    }
}
