//! The overview of one engine.

use decree_sidecar::backup::Summary;
use maud::{Markup, html};

use super::labels::time;
use super::layout::Content;
use super::{health, log_picture, plot};
use crate::client::source::Engine;
use crate::render::html::{Tone, badge, card, empty, fact, table};
use crate::ui::history::History;
use crate::ui::route::events_link;
use crate::util::output::size;

pub(in crate::ui) fn render(engine: &Engine, history: &History) -> Content {
    let body = html! {
        (heading(engine))
        (card("Health", health::diagnosis(engine)))
        dl.card.figures { (health::facts(engine)) (fact("Last position", history.end)) }
        @if engine.agents.is_empty() {
            (empty("No agents", "Deploy the application. Its pods appear here when they start."))
        } @else {
            (card("Log", log_picture::render(engine, history)))
            div.columns {
                (card("Rate", plot::render(history, "commands/s", |sample| sample.rate)))
                (card("Mean latency", plot::render(history, "ms", |sample| sample.latency_ms)))
                (card("Largest lag", plot::render(history, "entries", |sample| sample.lag)))
            }
        }
        (revisions(engine))
        div.columns { (subscriptions(engine)) (snapshots(engine)) }
    };
    Content::live(&engine.name.name, body)
}

pub(in crate::ui) fn render_export(engine: &Engine, summary: &Summary) -> Content {
    let rows = html! {
        @for (class, revisions) in &summary.revisions {
            @for range in &revisions.applied {
                tr { td { (class) } td { code { (range.revision) } } td { (range.first.0) " to " (range.last.0) } }
            }
        }
    };
    let snapshots = html! {
        @for snapshot in &summary.snapshots {
            tr { td { (snapshot.class.as_deref().unwrap_or("Any")) } td { (snapshot.position.0) } }
        }
    };
    let body = html! {
        (heading(engine))
        div.card { dl.facts { (health::facts(engine)) } }
        @if !summary.revisions.is_empty() { (card("Revisions", table(&["Class", "Revision", "Positions"], rows))) }
        @if !summary.snapshots.is_empty() { (card("Snapshots", table(&["Class", "Position"], snapshots))) }
    };
    Content::live(&engine.name.name, body)
}

fn heading(engine: &Engine) -> Markup {
    html! {
        div.row { h1 { (engine.name.name) } span.muted { (engine.name.namespace) } (health::badges(engine)) }
    }
}

/// Only classes with handovers have any.
fn revisions(engine: &Engine) -> Markup {
    let reports =
        engine.agents.iter().filter_map(|agent| Some((agent, agent.status.as_ref().ok()?.rollout.as_ref()?)));
    let rows = html! {
        @for (agent, report) in reports {
            tr {
                th scope="row" { (agent.name) }
                td { code { (report.revision) } }
                td { (format!("{:?}", report.role)) }
                td {
                    @if let Some(active) = &report.active.revision {
                        code { (active) } " since position " (report.active.first.0)
                    }
                }
                td.wrap {
                    @if let Some(step) = report.step {
                        (badge(Tone::Info, format!("{step:?}"))) " " (report.incoming.as_deref().unwrap_or("Final snapshot"))
                    } @else if let Some(failure) = &report.failure {
                        (badge(Tone::Warning, "Aborted")) " " (failure.revision) ": " (failure.why)
                    }
                }
            }
        }
    };
    if rows.0.is_empty() {
        return rows;
    }
    card("Revisions", table(&["Agent", "Revision", "Role", "Active revision", "Handover"], rows))
}

fn subscriptions(engine: &Engine) -> Markup {
    if engine.subscriptions.is_empty() {
        return card("Subscriptions", html! { p.muted { "No subscription is reported." } });
    }
    let count = |tone: Tone, count: i64| badge(if count > 0 { tone } else { Tone::Neutral }, count);
    let rows = html! {
        @for subscription in &engine.subscriptions {
            tr {
                th scope="row" { a href=(events_link(&engine.name, &subscription.name)) { (subscription.name) } }
                td { (subscription.events) }
                td { (count(Tone::Info, subscription.backlog)) }
                td { (count(Tone::Bad, subscription.refused)) }
            }
        }
    };
    card("Subscriptions", table(&["Name", "Events", "Backlog", "Refused"], rows))
}

fn snapshots(engine: &Engine) -> Markup {
    if engine.snapshots.is_empty() {
        return card("Snapshots", html! { p.muted { "There is no snapshot. A new agent replays the log." } });
    }
    let rows = html! {
        @for snapshot in &engine.snapshots {
            tr {
                th scope="row" { (snapshot.class) }
                td { (snapshot.position) }
                td { (size(snapshot.bytes)) }
                td { (time(snapshot.time.as_millisecond())) }
            }
        }
    };
    card("Snapshots", table(&["Class", "Position", "Size", "Taken"], rows))
}
