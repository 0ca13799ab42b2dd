//! Explains a command that the log no longer has, from snapshots of commands and from the journal.

use std::collections::BTreeMap;

use decree_wire::command::Identity;
use decree_wire::position::Position;
use decree_wire::settings::DigestOf;

use super::query::Error;
use super::scan::Scan;
use super::source::Reach;
use super::story::{ClassStory, CommandResult, FoundIn, Story};
use super::{horizon, shown};
use crate::protocol::calls::retry;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::manifest::{AppState, Segment};

pub(super) fn explain(scan: &Scan<'_>, story: &mut Story) -> Result<(), Error> {
    let position = story.position;
    story.found_in = FoundIn::Trimmed;
    for (class, segments) in segments(scan, position) {
        let Some(segment) =
            segments.iter().find(|segment| (segment.first..=segment.last).contains(&position))
        else {
            continue;
        };
        match read(scan, segment, position) {
            Ok(Some(stored)) => add(scan, story, class, stored),
            Ok(None) => {}
            Err(error) => {
                story.note_incomplete(format!("Cannot read the snapshot of class {class}: {error}."))
            }
        }
    }
    if let Some((class, status)) = scan.facts.class.clone().zip(scan.source.status(position)?) {
        match story.classes.iter_mut().find(|class_story| class_story.class == class) {
            Some(class_story) => class_story.status = class_story.status.or(Some(status)),
            None => story.classes.push(applied(class, Some(status))),
        }
    }
    for class_story in &mut story.classes {
        class_story.revision = scan.source.revision(&class_story.class, position);
    }
    let found = match story.found_in {
        FoundIn::Snapshot => {
            "This comes from a snapshot, which holds no events, causes, keys or order of calls."
        }
        _ => "The request is neither in the log nor in a snapshot.",
    };
    story.notes.push(found.into());
    story.notes.extend(horizon::note(scan));
    story.incomplete |= matches!(scan.facts.reach, Reach::Unreadable(_));
    if scan.facts.origin.skipped.contains(&position) {
        story.notes.push("The command was skipped.".into());
    }
    Ok(())
}

/// Searches the newest stored commands, up to the scan's limit and the first unreadable file.
pub(super) fn locate(scan: &Scan<'_>, matches: impl Fn(&Identity) -> bool) -> Option<Position> {
    let mut found = None;
    let mut left = scan.limit;
    for segment in segments(scan, Position(0)).into_values().flatten().rev() {
        let searched = scan.records(&segment.part, |record| {
            let stored = StoredCommand::decode(record).map_err(Error::unavailable)?;
            found = matches(&stored.identity).then_some(stored.position);
            left = left.saturating_sub(1 + (record.len() as u64 >> 10));
            Ok(found.is_none() && left > 0)
        });
        if searched.is_err() || found.is_some() || left == 0 {
            break;
        }
    }
    found
}

/// The segments of each class's oldest snapshot from `position` on, in which compaction has dropped the least.
fn segments<'a>(scan: &Scan<'a>, position: Position) -> BTreeMap<&'a str, &'a [Segment]> {
    let mut snapshots: Vec<_> =
        scan.facts.snapshots.iter().filter(|manifest| manifest.id.position >= position).collect();
    snapshots.sort_by_key(|manifest| manifest.id.position);
    let mut classes = BTreeMap::new();
    for manifest in snapshots {
        if let AppState::Commands { segments } = &manifest.state {
            classes.entry(manifest.id.class.as_str()).or_insert(segments.as_slice());
        }
    }
    classes
}

fn read(scan: &Scan<'_>, segment: &Segment, position: Position) -> Result<Option<StoredCommand>, Error> {
    let mut found = None;
    scan.records(&segment.part, |record| {
        let at = StoredCommand::position_of(record).map_err(Error::unavailable)?;
        if at == position {
            found = Some(StoredCommand::decode(record).map_err(Error::unavailable)?);
        }
        Ok(at < position)
    })?;
    Ok(found)
}

fn add(scan: &Scan<'_>, story: &mut Story, class: &str, stored: StoredCommand) {
    if story.request.is_none() {
        story.found_in = FoundIn::Snapshot;
        story.time = Some(stored.log_time);
        shown::add_request(story, &stored.identity, &stored.command);
    }
    let status = stored.response.map(|response| response.fingerprint.status()).or(stored.aborted_status);
    let mut responses = stored.calls.responses;
    responses.retain(|id, _| !retry::is_decision(id));
    let calls = responses
        .into_iter()
        .map(|(id, encoded)| shown::call(id, None, Some(&encoded[..]), &scan.facts.buffers));
    let calls = shown::first_calls(story, calls);
    story.classes.push(ClassStory {
        aborted: stored.aborted_status.is_some(),
        calls,
        ..applied(class.to_owned(), status)
    });
}

fn applied(class: String, status: Option<u16>) -> ClassStory {
    ClassStory {
        class,
        result: CommandResult::Applied,
        status,
        digest: DigestOf::None,
        ..ClassStory::default()
    }
}
