//! The list of commands, with its filters.

use std::cmp::Reverse;

use decree_sidecar::inspect::{Page, Query, Row};
use decree_wire::position::EngineName;
use http::StatusCode;
use maud::{Markup, html};

use super::labels::{outcome, request_line, time};
use super::layout::Content;
use crate::render::html::{badge, empty, prose, table};
use crate::ui::route::{Parameters, View, command_link};

/// Each filter's parameter, label and placeholder.
const FILTERS: [[&str; 3]; 4] = [
    ["id", "ID", ""],
    ["path", "Path prefix", "/v1/ or POST /v1/"],
    ["type", "Type", ""],
    ["status", "Status", "4xx, aborted"],
];
const TIMES: [[&str; 2]; 2] = [["since", "Since (UTC)"], ["until", "Until (UTC)"]];

/// `page` answers `query`, which reads toward the newer commands if it has a `from`.
pub(in crate::ui) fn render(
    engine: &EngineName,
    parameters: &Parameters,
    query: &Query,
    page: &Page,
) -> Content {
    let (newer, older) = if query.oldest_first { (page.next, query.from) } else { (query.before, page.next) };
    let is_newest = query.before.is_none() && query.from.is_none();
    let newest = parameters.with("before", "").with("from", "");
    let mut commands: Vec<_> = page.commands.iter().collect();
    commands.sort_by_key(|command| Reverse(command.position));
    let rows = html! { @for command in commands { (row(engine, command)) } };
    let body = html! {
        @for note in &page.notes { p.notice.neutral { (prose(note)) } }
        @if !page.commands.is_empty() {
            div.card { (table(&["Position", "Request", "Outcome", "Log time", "ID"], rows)) }
        } @else if page.next.is_some() {
            (empty("Nothing in this part of the log", "Continue with the next page, or set a time range."))
        } @else if is_filtered(parameters) || !is_newest {
            (empty("No matching commands", "Change the filters, or go back to the newest commands."))
        } @else {
            (empty("No commands", "A write to the application appears here once it is in the log."))
        }
        nav.row aria-label="Pages" {
            @if !is_newest { a.button href=(newest.link(View::Commands)) { "Newest" } }
            @if let Some(from) = newer { a.button href=(newest.with("from", from.0).link(View::Commands)) { "Newer" } }
            @if let Some(before) = older { a.button href=(newest.with("before", before.0).link(View::Commands)) { "Older" } }
            @if page.head > page.earliest {
                span.muted.end { "The log has positions " (page.earliest.0) " to " (page.head.0 - 1) }
            }
        }
    };
    // A scan that has reached its limit is too costly to repeat, unless the next one gets further.
    let is_live = newer.is_none() && !page.incomplete || page.is_indexing();
    Content { is_live, controls: filters(engine, parameters), ..Content::live("Commands", body) }
}

pub(in crate::ui) fn render_invalid(engine: &EngineName, parameters: &Parameters, why: &str) -> Content {
    Content {
        controls: filters(engine, parameters),
        ..Content::error(StatusCode::BAD_REQUEST, "Invalid filter", why)
    }
}

fn is_filtered(parameters: &Parameters) -> bool {
    let mut names = FILTERS.iter().map(|[name, ..]| name).chain(TIMES.iter().map(|[name, _]| name));
    names.any(|name| parameters.get(name).is_some())
}

fn filters(engine: &EngineName, parameters: &Parameters) -> Markup {
    html! {
        h1 { "Commands " span.muted { "of " (engine.name) } }
        form.row action=(View::Commands.path()) aria-label="Filters" {
            input type="hidden" name="engine" value=(engine.to_string());
            @for [name, caption, example] in FILTERS {
                label { (caption) input type="text" name=(name) value=[parameters.get(name)] placeholder=(example); }
            }
            @for [name, caption] in TIMES {
                label.time { (caption) input type="datetime-local" step="1" name=(name) value=[parameters.field_time(name)]; }
            }
            button.primary { "Filter" }
            @if is_filtered(parameters) { a.button href=(View::Commands.link(engine)) { "Clear" } }
        }
    }
}

fn row(engine: &EngineName, command: &Row) -> Markup {
    let request = request_line(command.method.as_deref(), command.target.as_deref(), &command.kind);
    html! {
        tr {
            td { code { (command.position.0) } }
            td.wrap { a href=(command_link(engine, command.position)) { (request) } }
            td {
                @for class in &command.outcomes {
                    @let (tone, text) = outcome(&class.result, class.status, class.aborted);
                    div { (badge(tone, text)) " " span.muted { (class.class) } }
                }
            }
            td.muted { (time(command.time)) }
            td.muted.wrap { code { (command.id) } }
        }
    }
}
