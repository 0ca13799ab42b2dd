//! The first command to which an engine's agents responded differently.

use decree_crds::engine::status::Digests;
use decree_wire::position::EngineName;
use maud::{Markup, html};

use super::labels::{request_line, time};
use super::layout::Content;
use super::message;
use crate::client::source::{ClassResponses, Divergence, Engine, Explanation};
use crate::render::html::comparison::side_by_side;
use crate::render::html::{Tone, card, empty, fact, notice};
use crate::ui::route::{Parameters, View, command_link};

pub(in crate::ui) fn render(engine: &Engine, divergence: Option<&Divergence>) -> Content {
    let body = html! {
        h1 { "Divergence " span.muted { "in " (engine.name.name) } }
        @if let Some(divergence) = divergence {
            (notice(Tone::Bad, "Diverged", &divergence.message))
            @if let Some(explanation) = &divergence.command {
                (first_difference(&engine.name, explanation, divergence.state_check.is_some()))
            } @else {
                (empty("No differing command is known", "Send the same read to each agent, and compare the results."))
            }
        } @else if engine.export.is_some() {
            (empty("An export has no agents", "To compare a program with this history, run `decree replay -o html`."))
        } @else if engine.digests == Digests::Equal {
            (empty("The agents agree", "If they ever respond differently, the first such command appears here."))
        } @else {
            (empty("No divergence is known", "Digests are compared when two agents of a class report the same position."))
        }
    };
    Content::live("Divergence", body)
}

fn first_difference(engine: &EngineName, explanation: &Explanation, is_state_check: bool) -> Markup {
    let story = &explanation.story;
    let command = html! {
        div.row {
            dl.facts {
                (fact("Position", story.position.0))
                @if let Some(request) = &story.request {
                    (fact("Request", request_line(request.method.as_deref(), request.target.as_deref(), &request.kind)))
                    (fact("ID", &request.id))
                }
                @if let Some(logged) = story.time { (fact("Log time", time(logged))) }
            }
            a.button.end href=(command_link(engine, story.position)) { "Open the timeline" }
        }
        @if let Some(request) = &story.request { (message::payload(&request.body)) }
        @if is_state_check {
            p.muted {
                "The state is not checked after every command, so the cause can also be "
                a href=(Parameters::default().with("engine", engine).with("before", story.position.0).link(View::Commands)) {
                    "an earlier one"
                }
                ", a read or a background job."
            }
        }
    };
    let is_shown = |class: &&ClassResponses| match class.agreement {
        Digests::Diverged => true,
        Digests::Unknown => !is_state_check,
        Digests::Equal => false,
    };
    html! {
        (card(if is_state_check { "Last command before the state differed" } else { "First differing command" }, command))
        @for class in explanation.responses.iter().filter(is_shown) {
            (card(&format!("Responses of {}", class.class), responses(class)))
        }
    }
}

pub(super) fn responses(class: &ClassResponses) -> Markup {
    let kept = class.agents.iter().filter_map(|kept| Some((kept.agent.as_str(), kept.compared.clone()?)));
    let (names, responses): (Vec<_>, Vec<_>) = kept.unzip();
    let is_cut = class.agents.iter().any(|kept| kept.is_cut);
    html! {
        (side_by_side(&names, &responses))
        @if is_cut { p.muted { "Cut: only the start of a large body is shown and compared." } }
        (missing(class))
    }
}

/// The agents that have no response, and why.
pub(super) fn missing(class: &ClassResponses) -> Markup {
    html! {
        @for kept in &class.agents {
            @if let Some(why) = &kept.missing { p.muted { (kept.agent) ": " (why) } }
        }
    }
}
