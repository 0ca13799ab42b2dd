//! The list of commands, with its filters.

use decree_sidecar::inspect::{Page, Row};
use decree_wire::position::EngineName;
use http::StatusCode;
use maud::{Markup, html};

use super::labels::{outcome, request_line, time};
use super::layout::Content;
use crate::render::html::{badge, empty, prose, table};
use crate::ui::route::{Parameters, View, command_link};
use crate::util::output::excerpt;

const ID_LENGTH: usize = 36;
/// Each filter's parameter, label, input type and placeholder.
const FILTERS: [[&str; 4]; 6] = [
    ["id", "ID", "text", ""],
    ["path", "Path prefix", "text", "/v1/ or POST /v1/"],
    ["type", "Type", "text", ""],
    ["status", "Status", "text", "402, 4xx, skipped"],
    ["since", "Since (UTC)", "datetime-local", ""],
    ["until", "Until (UTC)", "datetime-local", ""],
];

pub(in crate::ui) fn render(engine: &EngineName, parameters: &Parameters, page: &Page) -> Content {
    let is_newest = parameters.get("before").is_none();
    let rows = html! { @for command in &page.commands { (row(engine, command)) } };
    let body = html! {
        @for note in &page.notes { p.notice.neutral { (prose(note)) } }
        @if !page.commands.is_empty() {
            div.card { (table(&["Position", "Request", "Outcome", "Log time", "ID"], rows)) }
        } @else if page.next.is_some() {
            (empty("Nothing in this part of the log", "Continue with the older commands, or set a time range."))
        } @else if is_filtered(parameters) || !is_newest {
            (empty("No matching commands", "Change the filters, or go back to the newest commands."))
        } @else {
            (empty("No commands", "A write to the application appears here once it is in the log."))
        }
        nav.row aria-label="Pages" {
            @if !is_newest { a.button href=(parameters.with("before", "").link(View::Commands)) { "Newest" } }
            @if let Some(next) = page.next {
                a.button href=(parameters.with("before", next.0).link(View::Commands)) { "Older" }
            }
            @if page.head > page.earliest {
                span.muted.end { "The log has positions " (page.earliest.0) " to " (page.head.0 - 1) }
            }
        }
    };
    // A scan that has reached its limit is too costly to repeat, unless the next one gets further.
    let is_live = is_newest && !page.incomplete || page.is_indexing();
    Content { is_live, controls: filters(engine, parameters), ..Content::live("Commands", body) }
}

pub(in crate::ui) fn render_invalid(engine: &EngineName, parameters: &Parameters, why: &str) -> Content {
    Content {
        controls: filters(engine, parameters),
        ..Content::error(StatusCode::BAD_REQUEST, "Invalid filter", why)
    }
}

fn is_filtered(parameters: &Parameters) -> bool {
    FILTERS.iter().any(|[name, ..]| parameters.get(name).is_some())
}

fn filters(engine: &EngineName, parameters: &Parameters) -> Markup {
    html! {
        h1 { "Commands " span.muted { "of " (engine.name) } }
        form.row action=(View::Commands.path()) aria-label="Filters" {
            input type="hidden" name="engine" value=(engine.to_string());
            @for [name, caption, kind, example] in FILTERS {
                label { (caption) input type=(kind) name=(name) value=[parameters.get(name)] placeholder=(example); }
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
                    @let (tone, text) = outcome(&class.result, class.status);
                    div { (badge(tone, text)) " " span.muted { (class.class) } }
                }
            }
            td.muted { (time(command.time)) }
            td.muted { code { (excerpt(&command.id, ID_LENGTH)) } }
        }
    }
}
