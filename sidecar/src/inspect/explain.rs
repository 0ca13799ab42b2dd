//! Finds a command, and assembles its story from its entry and the entries that follow it.

use std::collections::BTreeMap;

use decree_wire::command::{Identity, engine_source};
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::schedule::Trigger;
use decree_wire::settings::DigestOf;
use decree_wire::shown::truncate;

use super::decide::{Deciders, Decision};
use super::events::EventTracker;
use super::filter::bare;
use super::list::list;
use super::outcomes::Outcomes;
use super::query::{Error, Lookup, Query, RowOutcome};
use super::scan::{NoState, Scan};
use super::story::{Call, Cause, ClassStory, CommandResult, Story};
use super::{horizon, shown, trimmed};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::transcript::{Transcript, Turn};
use crate::protocol::note::{Content, HandoverNote, Note};
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::{Record, Step};
use crate::replica::log_index::weight;
use crate::replica::{Decided, IdentityKey};
use crate::util::buffer::BufferPool;

/// The weight that is read after everything was found. Corrections and differing digests closely follow a record.
const SETTLE_WEIGHT: u64 = 2048;
const UNKNOWN_MODES: &str =
    "The source does not say which classes take only HTTP requests. For those, this command was void.";

pub(crate) fn explain(scan: &Scan<'_>, lookup: &Lookup) -> Result<Story, Error> {
    let position = match (lookup.position, &lookup.id) {
        (Some(position), _) => position,
        (None, Some(id)) => locate(scan, id, lookup.source.as_deref())?,
        (None, None) => return Err(Error::Invalid("name the command with position or id".into())),
    };
    let mut story = Story { position, imported: scan.facts.is_imported(position), ..Story::default() };
    match position < scan.facts.positions.start {
        true => trimmed::explain(scan, &mut story)?,
        false => explain_entry(scan, &mut story)?,
    }
    if story.classes.iter().flat_map(|class| &class.calls).any(|call| call.request.is_none()) {
        story.notes.push("Only a hash of each call's request is recorded.".into());
    }
    Ok(story)
}

/// Tries the deduplication window, then the newest entries, then the snapshots.
fn locate(scan: &Scan<'_>, id: &str, source: Option<&str>) -> Result<Position, Error> {
    let mut spellings = vec![id, bare(id)];
    spellings.dedup();
    for spelling in &spellings {
        if let Some(position) = locate_in_window(scan, spelling, source)? {
            return Ok(position);
        }
    }
    let has_source = |candidate: &str| source.is_none_or(|source| source == candidate);
    let page = list(
        scan,
        &Query { id: Some(id.to_owned()), limit: source.is_none().then_some(1), ..Query::default() },
    )?;
    if let Some(row) = page.commands.iter().find(|row| has_source(&row.source)) {
        return Ok(row.position);
    }
    let matches =
        |identity: &Identity| spellings.contains(&identity.id.as_str()) && has_source(&identity.source);
    trimmed::locate(scan, matches).ok_or_else(|| {
        let missing = format!("no command with the ID {:?} is in the deduplication window or", truncate(id));
        Error::NotFound(match (page.next, horizon::note(scan)) {
            (Some(next), _) => format!(
                "{missing} the log from position {next} on. Search the earlier log with `decree log --id`, and explain \
                 the position that it prints."
            ),
            (None, Some(horizon)) => format!("{missing} the log. {horizon}"),
            (None, None) => format!("{missing} the log"),
        })
    })
}

fn locate_in_window(scan: &Scan<'_>, id: &str, source: Option<&str>) -> Result<Option<Position>, Error> {
    let own_source = engine_source(&scan.facts.origin.engine);
    let identity = Identity { source: source.unwrap_or(&own_source).to_owned(), id: id.to_owned() };
    let may_be_scheduled = id.contains('@')
        && source.is_none_or(|source| source.strip_suffix("/schedules") == Some(own_source.as_str()));
    let scheduled = may_be_scheduled.then(|| IdentityKey::of_scheduled(&identity));
    for key in std::iter::once(IdentityKey::of(&identity)).chain(scheduled) {
        if let Some((position, _)) = scan.source.find(&key, scan.facts.positions.end)? {
            return Ok(Some(position));
        }
    }
    Ok(if source.is_none() { scan.source.find_other(id) } else { None })
}

fn explain_entry(scan: &Scan<'_>, story: &mut Story) -> Result<(), Error> {
    let position = story.position;
    let head = scan.facts.positions.end;
    if position >= head {
        return Err(Error::NotFound(format!("position {position} is past the end of the log ({head})")));
    }
    let sample = scan.state_near(position)?;
    if let Err(why) = &sample {
        story.incomplete = *why == NoState::TooFar;
        story.notes.push(why.note());
    }
    let mut deciders = Deciders::new(scan, sample.as_ref().ok().map(|sample| &sample.state));
    let mut found: Option<Effects> = None;
    let mut lookahead = 0;
    let mut settled = 0;
    let next = scan.read(sample.map_or(position, |sample| sample.next)..head, |stored| {
        if stored.entry.position < position {
            deciders.pass(stored);
            return Ok(true);
        }
        if stored.entry.position == position {
            let decision = deciders.decide(stored)?;
            let ledger = deciders.state().map(|state| state.subscriptions.clone()).unwrap_or_default();
            return Ok(!found.insert(Effects::new(decision, ledger, &scan.facts.buffers)).is_complete());
        }
        let Some(effects) = &mut found else { return Ok(false) };
        effects.observe(&stored.entry);
        lookahead += weight(&stored.entry.body);
        settled += if effects.is_complete() { weight(&stored.entry.body) } else { 0 };
        Ok(lookahead < scan.limit && settled < SETTLE_WEIGHT)
    })?;
    let effects =
        found.ok_or_else(|| Error::NotFound(format!("the log has no entry at position {position}")))?;
    let decision = &effects.decision;
    story.time = Some(decision.time);
    if !decision.is_command() {
        story.notes.push(describe_other(&decision.entry.body));
        return Ok(());
    }
    if deciders.state().is_some_and(|state| state.settings.log.events.is_some()) {
        story.notes.push("The log does not hold the events that go to the Kafka topic.".into());
    }
    story.cause = cause(&decision.entry.body);
    match decision.command() {
        Some((identity, command)) => {
            shown::add_request(story, identity, command);
            if command.request.is_none() && scan.facts.replicating.is_none() && decision.classes.len() > 1 {
                story.notes.push(UNKNOWN_MODES.into());
            }
        }
        None => story.notes.push("The entry holds no valid request.".into()),
    }
    effects.finish(scan, story, next)
}

/// What the entries after a command say about it.
struct Effects {
    decision: Decision,
    outcomes: Outcomes,
    /// For each class that may record calls.
    transcripts: BTreeMap<String, Transcript>,
    events: EventTracker,
}

impl Effects {
    fn new(decision: Decision, ledger: Ledger, buffers: &BufferPool) -> Self {
        let position = decision.entry.position;
        let mut outcomes = Outcomes::default();
        let mut transcripts = BTreeMap::new();
        for (verdict, decided) in &decision.classes {
            outcomes.await_record(verdict, position);
            let records = decided.iter().all(|decided| decided.settings.class.extensions.records_calls());
            if records && matches!(verdict.result, CommandResult::Ordered | CommandResult::Skipped) {
                let span = decided
                    .as_ref()
                    .map(|decided| CallSpan::of_class(&decided.settings.class))
                    .unwrap_or_default();
                transcripts.insert(
                    verdict.class.clone(),
                    Transcript::new(verdict.class.clone(), position, span, buffers.clone()),
                );
            }
        }
        let mut effects =
            Self { decision, outcomes, transcripts, events: EventTracker::new(position, ledger) };
        effects.close_subscriptions();
        effects
    }

    fn is_complete(&self) -> bool {
        self.outcomes.is_complete()
            && self.events.is_complete()
            && self.transcripts.values().all(Transcript::is_finished)
    }

    fn observe(&mut self, entry: &Entry) {
        self.outcomes.observe(entry);
        for transcript in self.transcripts.values_mut() {
            transcript.observe(entry);
        }
        self.events.observe(entry);
        if matches!(entry.body, Body::Control(_)) {
            self.close_subscriptions();
        }
    }

    /// Stops waiting for the subscriptions that do not select the command, because their cursors may not move for long.
    fn close_subscriptions(&mut self) {
        for (verdict, decided) in &self.decision.classes {
            let Some(decided) = decided else { continue };
            let status = self.outcomes.statuses.get(&verdict.class, decided.position());
            let command = if verdict.result == CommandResult::Ordered && decided.totals.is_none() {
                decided.command()
            } else {
                None
            };
            for (name, subscription) in &decided.settings.class.extensions.subscriptions {
                if command
                    .is_none_or(|command| status.is_some_and(|status| !subscription.selects(command, status)))
                {
                    self.events.open.remove(name);
                }
            }
        }
    }

    /// `next` is the first entry that was not read.
    fn finish(mut self, scan: &Scan<'_>, story: &mut Story, next: Position) -> Result<(), Error> {
        let position = story.position;
        let head = scan.facts.positions.end;
        for (verdict, decided) in self.decision.classes {
            let RowOutcome { class, result, status, aborted } =
                self.outcomes.resolve(scan, verdict, position, next < head)?;
            let transcript = self.transcripts.remove(&class);
            let lacks_calls = transcript.as_ref().is_some_and(|transcript| !transcript.is_finished());
            if next < head && decided.is_some() && (result == CommandResult::Unknown || lacks_calls) {
                story.note_incomplete(format!(
                    "The search for the records of class {class} stopped at position {next}."
                ));
            }
            let Turn { calls, retried_at, canceled_at } =
                transcript.map(Transcript::finish).unwrap_or_default();
            let calls = calls.into_iter().map(|call| {
                let shown = shown::call(call.id, call.request, call.response.as_deref(), &scan.facts.buffers);
                Call { started: Some(call.started), finished: call.finished, ..shown }
            });
            let revision = status.and_then(|_| scan.source.revision(&class, position));
            let hands_over =
                decided.as_ref().is_some_and(|decided| decided.settings.class.extensions.handover);
            if hands_over && status.is_some() && revision.is_none() {
                story
                    .notes
                    .push(format!("The source does not say which revision of class {class} applied it."));
            }
            let class_story = ClassStory {
                revision,
                aborted,
                retried_at,
                canceled_at,
                disputed_at: status.and(self.outcomes.dispute(&class, position)),
                calls: shown::first_calls(story, calls),
                class,
                result,
                status,
                ..treatment(decided.as_ref())
            };
            story.classes.push(class_story);
        }
        let next = follow_backlog(scan, &mut self.events, next)?;
        self.events.finish(story, (next < head).then_some(next));
        Ok(())
    }
}

/// The part of a class's story that its settings determine.
fn treatment(decided: Option<&Decided>) -> ClassStory {
    let Some((decided, command)) = decided.zip(decided.and_then(Decided::command)) else {
        return ClassStory { digest: DigestOf::None, ..ClassStory::default() };
    };
    let class = &decided.settings.class;
    ClassStory {
        key: decided.key.map(|key| key.to_string()),
        digest: if decided.is_idempotent() { DigestOf::None } else { class.treatment(command).digest },
        ignored: class.ignored_fields(command).to_vec(),
        ignores_field_order: class.extensions.ignore_field_order,
        ..ClassStory::default()
    }
}

/// An endpoint may respond much later, so this continues at the last sample in which it had not.
fn follow_backlog(scan: &Scan<'_>, events: &mut EventTracker, next: Position) -> Result<Position, Error> {
    let head = scan.facts.positions.end;
    if events.is_complete() || next >= head {
        return Ok(next);
    }
    let sample = scan.facts.index.lock().last_where(|sample| {
        (next..=head).contains(&sample.next) && events.is_unchanged_in(&sample.state.subscriptions)
    });
    let from = sample.as_ref().map_or(next, |sample| sample.next);
    let may_read = scan.step();
    if let Some(sample) = sample {
        events.ledger = sample.state.subscriptions;
    }
    scan.read(from..head, |stored| {
        events.observe(&stored.entry);
        Ok(!events.is_complete() && may_read())
    })
}

fn cause(body: &Body) -> Option<Cause> {
    match (body, Record::read(body)) {
        (_, Some(Record { subscription, step: Step::Append(append), .. })) => {
            Some(Cause::Event { subscription, position: append.events.first()?.at.cause })
        }
        (Body::Command(record), _) if record.is_trigger() => {
            let Trigger { schedule, due, .. } = serde_json::from_slice(&record.payload).ok()?;
            Some(Cause::Schedule { name: schedule, due })
        }
        _ => None,
    }
}

fn describe_other(body: &Body) -> String {
    if let Some(Note { class, content: Content::Handover(HandoverNote::Begin { request, .. }), .. }) =
        Note::of_any_class(body)
        && let Some(Resync { pod, uid, .. }) = request.resync
    {
        return format!(
            "This entry begins a resync of class {class} from pod {pod}, which has the UID {uid}."
        );
    }
    let what = match (body, cause(body)) {
        (_, Some(Cause::Event { subscription, position })) => {
            format!(
                "a record of subscription {subscription}, with events from the command at position {position} on"
            )
        }
        (_, Some(Cause::Schedule { name, .. })) => format!("a trigger of schedule {name}"),
        (Body::Command(record), None) => format!("a record of type {}", shown::kind(record)),
        (Body::Control(control), None) => format!("a {} entry", control.kind()),
        (Body::Void(why), None) => format!("void: {why}"),
    };
    format!("The source shows no command here. This is {what}.")
}
