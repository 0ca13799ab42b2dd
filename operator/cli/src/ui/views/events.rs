//! The waiting and the refused events of an engine's subscriptions.

use decree_sidecar::inspect::{EventList, ListedEvent};
use decree_wire::position::EngineName;
use maud::{Markup, html};

use super::labels::time;
use super::layout::Content;
use crate::render::html::{Tone, badge, card, empty, notice, prose, table};
use crate::ui::route::command_link;

const COLUMNS: [&str; 7] = ["Event", "Cause", "ID", "Type", "State", "Refused", "Response"];

pub(in crate::ui) fn render(engine: &EngineName, lists: &[EventList]) -> Content {
    let body = html! {
        h1 { "Undelivered events" }
        @for list in lists { (card(&format!("Subscription {}", list.subscription), subscription(engine, list))) }
        p.muted { (prose("`decree events` skips or resends an event, and resumes a subscription.")) }
    };
    Content::live("Undelivered events", body)
}

pub(in crate::ui) fn render_none(advice: &str) -> Content {
    Content::live(
        "Undelivered events",
        html! { h1 { "Undelivered events" } (empty("No subscriptions", advice)) },
    )
}

fn subscription(engine: &EngineName, list: &EventList) -> Markup {
    let rows = html! {
        @for event in &list.waiting { (row(engine, event, badge(Tone::Info, "waiting"))) }
        @for event in &list.refused { (row(engine, event, refusal(event))) }
    };
    let hidden = list.backlog.saturating_sub(list.waiting.len() as u64);
    html! {
        @if let Some(problem) = &list.problem {
            (notice(Tone::Warning, if list.stopped { "Stopped" } else { "Retrying" }, problem))
        }
        @if let Some(problem) = &list.unconfirmed_problem {
            (notice(Tone::Warning, "Stalled", problem))
        }
        @if list.unconfirmed > 0 {
            p { "Not yet confirmed by a majority of the agents: " (list.unconfirmed) }
        }
        @if !rows.0.is_empty() {
            (table(&COLUMNS, rows))
        } @else if hidden + list.unlisted + list.unconfirmed == 0 && list.unconfirmed_problem.is_none() {
            p.muted { "Every event has been delivered." }
        }
        @if hidden + list.unlisted > 0 {
            p.muted { "Not listed: " (hidden) " waiting, " (list.unlisted) " refused" }
        }
    }
}

fn refusal(event: &ListedEvent) -> Markup {
    html! {
        (badge(Tone::Bad, event.reason.as_deref().unwrap_or_default()))
        @if !event.can_resend { " " span.muted { "cannot be resent" } }
    }
}

fn row(engine: &EngineName, event: &ListedEvent, state: Markup) -> Markup {
    html! {
        tr {
            th scope="row" { (event.number) }
            td { a href=(command_link(engine, event.cause)) { (event.cause.0) } }
            td { code { (event.id) } }
            td { (event.kind) }
            td { (state) }
            td { @if let Some(refused_at) = event.refused_at { (time(refused_at)) } }
            td.wrap { (event.excerpt) }
        }
    }
}
