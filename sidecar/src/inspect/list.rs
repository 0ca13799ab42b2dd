//! Lists commands. A log is only read forward, so a page is collected from chunks of growing width.

use std::ops::Range;

use decree_wire::entry::Body;
use decree_wire::position::Position;

use super::decide::{Deciders, Decision};
use super::filter::Filter;
use super::outcomes::Outcomes;
use super::query::{Error, Page, Query, Row};
use super::scan::{NoState, Scan};
use super::source::Reach;
use super::story::CommandResult;
use super::{horizon, shown};
use crate::replica::log_index::weight;

const DEFAULT_ROWS: usize = 50;
const MAX_ROWS: usize = 1000;
const MAX_TARGET_BYTES: usize = 512;
/// The number of positions in the first chunk.
const FIRST_WIDTH: u64 = 128;
/// Chunks grow until they have about this weight.
const CHUNK_WEIGHT: u64 = 8192;

pub(crate) fn list(scan: &Scan<'_>, query: &Query) -> Result<Page, Error> {
    query.validate()?;
    let limit = query.limit.unwrap_or(DEFAULT_ROWS).clamp(1, MAX_ROWS);
    let Range { start: earliest, end: head } = scan.facts.positions.clone();
    let mut page = Page { earliest, head, ..Page::default() };
    if let Reach::Unreadable(why) = &scan.facts.reach
        && query.from.is_some_and(|from| from < earliest)
    {
        // The previous page may have ended there, so a note would hide a gap.
        return Err(Error::Unavailable(format!("{why}; try again, or start at position {earliest}")));
    }
    let mut rest = bounds(scan, query)?;
    let includes_start = rest.start == earliest && query.from.is_none_or(|from| from < earliest);
    let mut width = FIRST_WIDTH;
    let may_read = scan.step();
    while !rest.is_empty() && page.commands.len() < limit && may_read() {
        let chunk = take_chunk(&mut rest, width, query.oldest_first);
        let chunk_weight = add_chunk(scan, query, chunk.clone(), &mut page)?;
        width = (width * CHUNK_WEIGHT / chunk_weight.max(width)).clamp(1, width * 8);
        if chunk_weight == 0 && query.oldest_first && !rest.is_empty() {
            rest.start = Position(scan.read(rest.clone(), |_| Ok(false))?.0 - 1);
        } else if chunk_weight == 0
            && let Some(gap) = scan.facts.origin.gaps.iter().find(|gap| gap.contains(&chunk.start))
        {
            rest.end = rest.end.min(gap.start);
        }
    }
    page.next = match page.commands.get(limit) {
        Some(extra) => Some(if query.oldest_first { extra.position } else { extra.position.next() }),
        None => (!rest.is_empty()).then_some(if query.oldest_first { rest.start } else { rest.end }),
    };
    page.commands.truncate(limit);
    if includes_start && page.next.is_none() && !query.oldest_first {
        page.notes.extend(horizon::note(scan));
    }
    if let Some(next) = page.next
        && page.commands.len() < limit
    {
        note(&mut page, true, format!("The search stopped at position {next}. The next page continues it."));
    }
    Ok(page)
}

fn bounds(scan: &Scan<'_>, query: &Query) -> Result<Range<Position>, Error> {
    let since = query.since.map(|time| scan.bisect(time)).transpose()?.map(|range| range.start);
    let until =
        query.until.map(|time| scan.bisect(time.saturating_add(1))).transpose()?.map(|range| range.end);
    let start = [query.from, since].into_iter().flatten().fold(scan.facts.positions.start, Position::max);
    let end = [query.before, until].into_iter().flatten().fold(scan.facts.positions.end, Position::min);
    Ok(start..end)
}

fn take_chunk(rest: &mut Range<Position>, width: u64, from_start: bool) -> Range<Position> {
    let Range { start, end } = rest.clone();
    let width = width.min(rest.end.0 - rest.start.0);
    if from_start {
        rest.start.0 += width;
        start..rest.start
    } else {
        rest.end.0 -= width;
        rest.end..end
    }
}

/// Adds the chunk's matching commands to the page. Returns the weight of its entries.
fn add_chunk(scan: &Scan<'_>, query: &Query, chunk: Range<Position>, page: &mut Page) -> Result<u64, Error> {
    let sample = scan.state_near(chunk.start)?;
    let mut missing = sample.as_ref().err().copied();
    let mut later = if missing.is_some() { scan.first_state_in(&chunk)? } else { None };
    let mut deciders = Deciders::new(scan, sample.as_ref().ok().map(|sample| &sample.state));
    let filter = Filter::new(query);
    let mut outcomes = Outcomes::default();
    let mut rows = Vec::new();
    let mut chunk_weight = 0;
    let mut lookahead = 0;
    let next = scan.read(sample.map_or(chunk.start, |sample| sample.next)..page.head, |stored| {
        let position = stored.entry.position;
        if position < chunk.start {
            deciders.pass(stored);
            return Ok(true);
        }
        outcomes.observe(&stored.entry);
        if position >= chunk.end {
            lookahead += weight(&stored.entry.body);
            return Ok(!outcomes.is_complete() && lookahead < scan.limit);
        }
        chunk_weight += weight(&stored.entry.body);
        if let Some(sample) = later.take_if(|sample| sample.next <= position) {
            deciders = Deciders::new(scan, Some(&sample.state));
            missing = None;
        }
        if matches!(stored.entry.body, Body::Command(_))
            && let Some(why) = missing.take()
        {
            note(page, why == NoState::TooFar, why.note());
        }
        if filter.excludes(&stored.entry.body) {
            deciders.pass(stored);
            return Ok(true);
        }
        let decision = deciders.decide(stored)?;
        if let Some(row) = row(&decision).filter(|row| filter.selects_request(row)) {
            let verdicts = decision.classes.into_iter().map(|(verdict, _)| verdict);
            let mut verdicts: Vec<_> =
                verdicts.filter(|verdict| verdict.result != CommandResult::Filtered).collect();
            // The collection has reused the much larger allocation of the decisions.
            verdicts.shrink_to_fit();
            for verdict in &verdicts {
                outcomes.await_record(verdict, position);
            }
            rows.push((Row { target: row.target.map(shorten), ..row }, verdicts));
        }
        Ok(true)
    })?;
    if !query.oldest_first {
        rows.reverse();
    }
    for (mut row, verdicts) in rows {
        for verdict in verdicts {
            row.outcomes.push(outcomes.resolve(scan, verdict, row.position, next < page.head)?);
        }
        if lookahead >= scan.limit
            && row.outcomes.iter().any(|outcome| outcome.result == CommandResult::Unknown)
        {
            note(
                page,
                true,
                "Some outcomes are unknown, because no record closely follows their commands.".into(),
            );
        }
        if filter.selects_outcomes(&row) {
            page.commands.push(row);
        }
    }
    Ok(chunk_weight)
}

fn row(decision: &Decision) -> Option<Row> {
    let row = decision.is_command().then(|| Row {
        position: decision.entry.position,
        time: decision.time,
        ..Row::default()
    })?;
    let Some((identity, command)) = decision.command() else { return Some(row) };
    let request = command.request.as_ref();
    Some(Row {
        id: identity.id.clone(),
        source: identity.source.clone(),
        kind: shown::kind(command).to_owned(),
        method: request.map(|request| request.method.clone()),
        target: request.map(|request| crate::mask::target(&request.target)),
        ..row
    })
}

fn shorten(target: String) -> String {
    match target.len() > MAX_TARGET_BYTES {
        true => format!("{}…", &target[..target.floor_char_boundary(MAX_TARGET_BYTES)]),
        false => target,
    }
}

fn note(page: &mut Page, is_incomplete: bool, note: String) {
    page.incomplete |= is_incomplete;
    if !page.notes.contains(&note) {
        page.notes.push(note);
    }
}
