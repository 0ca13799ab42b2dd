//! One command's story as a timeline.

use decree_crds::engine::status::Digests;
use decree_sidecar::inspect::{
    AddedValue, Call, Cause, ClassStory, CommandResult, Delivery, Event, Request, Story,
};
use decree_wire::position::{EngineName, Position};
use jiff::Timestamp;
use maud::{Markup, html};

use super::labels::{agreement, outcome, request_line, time};
use super::layout::Content;
use super::{divergence, message};
use crate::client::source::{ClassResponses, Explanation};
use crate::render::html::{Tone, badge, fact, prose};
use crate::ui::route::command_link;

/// A command this recent may still get outcomes and events.
const RECENT_MS: i64 = 60_000;

/// `other` is a further match of a search.
pub(in crate::ui) fn render(
    engine: &EngineName,
    explanation: &Explanation,
    other: Option<Position>,
) -> Content {
    let story = &explanation.story;
    let title = format!("Position {}", story.position);
    let heading = story
        .request
        .as_ref()
        .map(|request| request_line(request.method.as_deref(), request.target.as_deref(), &request.kind));
    let (filtered, receiving): (Vec<_>, Vec<_>) =
        story.classes.iter().partition(|outcome| outcome.result == CommandResult::Filtered);
    let filtered: Vec<_> = filtered.iter().map(|outcome| outcome.class.as_str()).collect();
    let body = html! {
        div.row {
            h1 { (heading.as_ref().unwrap_or(&title)) }
            @for class in &receiving {
                @let (tone, text) = outcome(&class.result, class.status, class.aborted);
                (badge(tone, format!("{}: {text}", class.class)))
            }
            @if story.imported { (badge(Tone::Neutral, "Imported")) }
        }
        dl.facts {
            @if let Some(request) = &story.request { (fact("ID", html! { code { (request.id) } })) }
            (fact("Position", story.position.0))
            @if let Some(logged) = story.time { (fact("Log time", time(logged))) }
            @if let Some(trace) = &story.trace_id { (fact("Trace", html! { code { (trace) } })) }
            @if !filtered.is_empty() { (fact("Not received by", filtered.join(", "))) }
        }
        @if let Some(position) = other { p.notice.info { "Your search also matches " (link(engine, position)) "." } }
        @for note in &story.notes { p.notice.neutral { (prose(note)) } }
        ol.timeline {
            @if let Some(cause) = &story.cause { (cause_step(engine, cause)) }
            @if let Some(request) = &story.request { (request_step(request)) }
            @if !story.enrichment.is_empty() { (enrichment_step(&story.enrichment)) }
            @for class in &receiving {
                @for step in turn_steps(class) { (step) }
                (outcome_step(engine, class, explanation.responses.iter().find(|kept| kept.class == class.class)))
            }
            @for event in &story.events { (event_step(engine, event)) }
        }
    };
    Content { is_live: may_change(story) || story.is_indexing(), ..Content::live(&title, body) }
}

fn may_change(story: &Story) -> bool {
    let is_unfinished = story.classes.iter().any(|class| class.result == CommandResult::Ordered)
        || story.events.iter().any(|event| event.delivery == Delivery::Pending);
    story.time > Some(Timestamp::now().as_millisecond() - RECENT_MS) || is_unfinished && !story.incomplete
}

fn step(tone: Tone, title: &str, labels: Markup, content: Markup) -> Markup {
    html! {
        li class=(tone.class()) {
            section.card aria-label=(title) { div.row { h2 { (title) } (labels) } (content) }
        }
    }
}

fn link(engine: &EngineName, position: Position) -> Markup {
    html! { a href=(command_link(engine, position)) { "position " (position.0) } }
}

fn cause_step(engine: &EngineName, cause: &Cause) -> Markup {
    let content = match cause {
        Cause::Schedule { name, due } => {
            html! { p { "Schedule " b { (name) } " was due at " (time(*due)) "." } }
        }
        Cause::Event { subscription, position } => html! {
            p { "Subscription " b { (subscription) } " passed on an event of " (link(engine, *position)) "." }
        },
    };
    step(Tone::Neutral, "Cause", html! {}, content)
}

fn request_step(request: &Request) -> Markup {
    let mut attributes =
        vec![("type".to_owned(), request.kind.clone()), ("source".to_owned(), request.source.clone())];
    attributes.extend(request.attributes.clone());
    let labels = html! { @if let Some(target) = &request.target { code.muted { (target) } } };
    let content = html! {
        (message::payload(&request.body))
        (message::pairs("Headers", &request.headers))
        (message::pairs("Attributes", &attributes))
        // Formatting sorts the fields.
        @if request.body.text.starts_with(['{', '[']) { details { summary { "Unformatted body" } pre { (request.body.text) } } }
    };
    step(Tone::Info, "Request", labels, content)
}

fn enrichment_step(values: &[AddedValue]) -> Markup {
    let content = html! {
        dl.columns { @for added in values { (fact(&added.pointer, message::payload(&added.value))) } }
    };
    step(Tone::Info, "Enrichment", html! { span.muted { "Added before the command was ordered" } }, content)
}

/// The calls, retries and cancellation, in the order of their log times.
fn turn_steps(class: &ClassStory) -> Vec<Markup> {
    let incident = |tone: Tone, title: &str, logged: i64, text: &str| {
        let title = format!("{title} in {}", class.class);
        (
            Some(logged),
            step(tone, &title, html! { span.muted.end { (time(logged)) } }, html! { p { (text) } }),
        )
    };
    let retries = class.retried_at.iter().map(|logged| {
        incident(
            Tone::Warning,
            "Retry",
            *logged,
            "The command is delivered again, and repeats its failed calls.",
        )
    });
    let cancellation = class.canceled_at.map(|logged| {
        incident(
            Tone::Neutral,
            "Cancellation",
            logged,
            "Open calls to models are cut, and later calls are refused.",
        )
    });
    let calls = class.calls.iter().map(|call| (call.started, call_step(class, call)));
    let mut steps: Vec<_> = retries.chain(cancellation).chain(calls).collect();
    steps.sort_by_key(|(logged, _)| *logged);
    steps.into_iter().map(|(_, step)| step).collect()
}

/// A stream's status says nothing about its end.
fn call_state(class: &ClassStory, call: &Call) -> (Tone, String) {
    match &call.response {
        _ if call.canceled => (Tone::Neutral, "canceled".into()),
        Some(_) if call.is_streaming() => (Tone::Info, "streaming".into()),
        Some(response) => outcome(&CommandResult::Applied, Some(response.status), response.is_aborted()),
        None if class.result == CommandResult::Ordered => (Tone::Info, "waiting".into()),
        None => (Tone::Neutral, "no response".into()),
    }
}

fn call_step(class: &ClassStory, call: &Call) -> Markup {
    let (tone, state) = call_state(class, call);
    let labels = html! {
        @if let Some(request) = &call.request {
            code { (request.line()) }
            @if let Some(upstream) = &request.upstream { span.muted { "upstream " (upstream) } }
        }
        (badge(tone, state))
        @if let Some(usage) = &call.usage { span.muted { (usage.to_string()) } }
        @if let Some((started, finished)) = call.started.zip(call.finished) {
            span.muted { (finished.saturating_sub(started)) " ms" }
        }
        @if let Some(started) = call.started { span.muted.end { (time(started)) } }
    };
    let content = html! {
        @if let Some(prompt) = call.request.as_ref().and_then(|request| request.prompt.as_ref()) {
            p.muted { "Prompt" }
            pre { (prompt.text) }
        }
        @if let Some(response) = &call.response { (message::response(response, call.is_streaming())) }
        p.muted {
            "Request hash " code { (call.request_hash) }
            @if call.occurrence > 0 { ", repetition " (call.occurrence) }
        }
    };
    step(tone, &format!("Recorded call by {}", class.class), labels, content)
}

fn outcome_step(engine: &EngineName, class: &ClassStory, responses: Option<&ClassResponses>) -> Markup {
    let (tone, text) = outcome(&class.result, class.status, class.aborted);
    let labels = html! {
        (badge(tone, text))
        @if let Some(responses) = responses { (agreement(responses.agreement)) }
        @if let Some(revision) = &class.revision { span.muted { "Revision " code { (revision) } } }
        @if let Some(key) = &class.key { span.muted { "Key " code { (key) } } }
    };
    let mut agents = responses.iter().flat_map(|responses| &responses.agents);
    let has_outcome = class.status.is_some() || agents.any(|agent| agent.response.is_some());
    let content = html! {
        @match &class.result {
            CommandResult::Applied => {},
            CommandResult::Ordered => { p { "No outcome is recorded. The command is running, or waits for an earlier one." } },
            CommandResult::Duplicate { of } => { p { "It repeats " (link(engine, *of)) ", and was not applied again." } },
            CommandResult::Reused { of } => { p { "It was refused, because " (link(engine, *of)) " has the same ID." } },
            other => { p { "State: " (other.to_string()) "." } },
        }
        @if let Some(position) = class.disputed_at {
            p.notice.bad { "The agents' digests differed at position " (position.0) "." }
        }
        @if has_outcome { (kept_response(responses)) }
        @if !class.ignored.is_empty() { p.muted { "Not compared: " code { (class.ignored.join(", ")) } } }
    };
    step(tone, &format!("Outcome in {}", class.class), labels, content)
}

fn kept_response(responses: Option<&ClassResponses>) -> Markup {
    let first = responses.and_then(|class| class.agents.iter().find_map(|kept| kept.response.as_ref()));
    let Some((class, first)) = responses.zip(first) else {
        let advice = "This source does not hold the response. To reproduce it, run `decree explain POSITION --export \
            FILE -- PROGRAM`.";
        return html! {
            p.muted { (prose(advice)) }
            @if let Some(class) = responses { (divergence::missing(class)) }
        };
    };
    if class.agreement == Digests::Diverged {
        return divergence::responses(class);
    }
    let names: Vec<_> =
        class.agents.iter().filter(|kept| kept.response.is_some()).map(|kept| kept.agent.as_str()).collect();
    html! {
        (message::response(first, false))
        p.muted { "Kept by " (names.join(", ")) "." }
        (divergence::missing(class))
    }
}

fn event_step(engine: &EngineName, event: &Event) -> Markup {
    let tone = match event.delivery {
        Delivery::Sent { .. } | Delivery::Command { .. } => Tone::Good,
        Delivery::Pending => Tone::Warning,
        Delivery::Refused { .. } | Delivery::Dropped => Tone::Bad,
        Delivery::Unknown => Tone::Neutral,
    };
    let labels = html! { (badge(tone, event.delivery.to_string())) span.muted.end { (time(event.time)) } };
    let content = html! {
        dl.facts {
            (fact("Type", &event.kind))
            (fact("From class", &event.class))
            (fact("ID", html! { code { (event.id) } }))
            @if let Delivery::Sent { time: sent } = event.delivery { (fact("Acknowledged", time(sent))) }
            @if matches!(event.delivery, Delivery::Command { .. }) { (fact("Command", link(engine, event.position))) }
        }
        details { summary { "Body" } (message::payload(&event.body)) }
    };
    step(tone, &format!("Event for {}", event.subscription), labels, content)
}
