//! The list of engines.

use std::rc::Rc;

use anyhow::Result;
use decree_wire::position::EngineName;
use maud::html;

use super::health;
use super::layout::Content;
use crate::client::source::Engine;
use crate::render::html::{Tone, empty, notice};
use crate::ui::route::{Parameters, View};

/// Every agent of a listed engine is queried.
pub(in crate::ui) const PAGE_SIZE: usize = 10;

pub(in crate::ui) fn render(
    engines: &[(&EngineName, Result<Rc<Engine>>)],
    offset: usize,
    total: usize,
) -> Content {
    let link = |offset: usize| Parameters::default().with("offset", offset).link(View::Engines);
    let end = offset + engines.len();
    let body = html! {
        h1 { "Engines" }
        @if engines.is_empty() {
            (empty("No engines", "Create a DecisionEngine, or choose another namespace with `decree ui -n NAME`."))
        }
        @for (name, engine) in engines {
            section.card {
                div.row {
                    h2 { a href=(View::Engine.link(name)) { (name.name) } }
                    span.muted { (name.namespace) }
                    @if let Ok(engine) = engine { (health::badges(engine)) }
                    a.button.end href=(View::Commands.link(name)) { "Commands" }
                }
                @match engine {
                    Ok(engine) => { (health::diagnosis(engine)) dl.facts { (health::facts(engine)) } },
                    Err(error) => { (notice(Tone::Bad, "Cannot read the engine", &format!("{error:#}"))) },
                }
            }
        }
        @if total > PAGE_SIZE {
            nav.row aria-label="Pages" {
                @if offset > 0 { a.button href=(link(offset.saturating_sub(PAGE_SIZE))) { "Previous" } }
                @if end < total { a.button href=(link(end)) { "Next" } }
                span.muted { (offset + 1) " to " (end) " of " (total) }
            }
        }
    };
    Content::live("Engines", body)
}
