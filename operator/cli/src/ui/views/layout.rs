//! The frame around every view: navigation, search and the state of the connection.

use decree_wire::position::EngineName;
use http::StatusCode;
use maud::{Markup, html};

use crate::render::html::{document, empty, logo};
use crate::ui::route::View;

const TABS: [(View, &str); 4] = [
    (View::Engine, "Overview"),
    (View::Commands, "Commands"),
    (View::Events, "Events"),
    (View::Divergence, "Divergence"),
];

pub(in crate::ui) struct Content {
    pub(in crate::ui) status: StatusCode,
    /// Whether the script keeps refreshing `body`.
    pub(in crate::ui) is_live: bool,
    pub(super) title: String,
    /// Precedes the body, and is never refreshed.
    pub(super) controls: Markup,
    pub(super) body: Markup,
}

impl Content {
    pub(super) fn live(title: &str, body: Markup) -> Self {
        Self { status: StatusCode::OK, is_live: true, title: title.into(), controls: html! {}, body }
    }

    /// `why` may be a clause, as errors are.
    pub(in crate::ui) fn error(status: StatusCode, title: &str, why: &str) -> Self {
        let (first, rest) = match why.split_at_checked(1) {
            Some(parts) if !why.starts_with("decree") => parts,
            _ => ("", why),
        };
        let sentence = format!("{}{}.", first.to_uppercase(), rest.trim_end_matches('.'));
        Self { status, is_live: status.is_server_error(), ..Self::live(title, empty(title, &sentence)) }
    }
}

pub(in crate::ui) fn page(
    content: &Content,
    view: Option<View>,
    engine: Option<&EngineName>,
    source: &str,
) -> String {
    let selected = if view == Some(View::Command) { Some(View::Commands) } else { view };
    let current = |tab: View| (selected == Some(tab)).then_some("page");
    let head = html! {
        link rel="stylesheet" href="style.css";
        link rel="icon" href="icon.svg";
        script type="module" src="page.js" {}
    };
    let body = html! {
        a.skip.button href="#content" { "Skip to the content" }
        header.bar {
            a.brand href="./" { (logo()) "Decree" }
            nav aria-label="Views" {
                a href="./" aria-current=[current(View::Engines)] { "Engines" }
                @if let Some(engine) = engine {
                    @for (tab, name) in TABS { a href=(tab.link(engine)) aria-current=[current(tab)] { (name) } }
                }
            }
            div.end {
                div.row id="refresh" hidden {
                    span.muted id="age" {}
                    span.badge.good id="connection" role="status" { "Live" }
                    button id="pause" type="button" { "Pause" }
                }
            }
            @if let Some(engine) = engine {
                form action=(View::Command.path()) role="search" {
                    input type="hidden" name="engine" value=(engine.to_string());
                    input id="search" type="search" name="search" placeholder="Find an ID or a position"
                        aria-label="Find a command" aria-keyshortcuts="/" autocomplete="off" required;
                }
            }
        }
        main id="content" {
            p.notice.bad id="problem" role="alert" hidden {}
            (content.controls)
            div.sections id="view" data-live[content.is_live] { (content.body) }
            footer.muted { "Source: " (source) " · Times are in UTC" }
        }
    };
    document(&content.title, head, body)
}
