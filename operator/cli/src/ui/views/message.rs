//! The parts of requests and responses: headers, bodies, and a model's reassembled answer.

use decree_sidecar::inspect::{Answer, Payload, Response};
use maud::{Markup, html};

use crate::render::body::{field_title, whole_size};
use crate::render::html::body::formatted;
use crate::render::html::{fact, table};

/// A collapsed table of names and values.
pub(super) fn pairs(title: &str, items: &[(String, String)]) -> Markup {
    let rows = html! {
        @for (name, value) in items { tr { th scope="row" { (name) } td.wrap { code { (value) } } } }
    };
    html! {
        @if !items.is_empty() {
            details { summary { (title) " (" (items.len()) ")" } (table(&["Name", "Value"], rows)) }
        }
    }
}

pub(super) fn payload(body: &Payload) -> Markup {
    let fields = body.form();
    html! {
        @if !fields.is_empty() {
            @for field in &fields {
                h3 { (field_title(field)) }
                @if field.text.is_empty() { p.muted { "Empty" } } @else { (formatted(&field.text)) }
            }
            details { summary { "Unformatted form" } pre { (body.text) } }
        } @else if !body.text.is_empty() || !body.cut {
            (formatted(&body.text))
        }
        @if body.binary || body.cut {
            p.muted {
                @if body.binary { "Binary data, shown in hexadecimal. " }
                @if body.cut { "Cut: the whole body has " (whole_size(body)) "." }
            }
        }
    }
}

/// `is_streaming` says that more of it may follow.
pub(super) fn response(response: &Response, is_streaming: bool) -> Markup {
    html! {
        @if let Some(reassembled) = &response.answer {
            (answer(reassembled, is_streaming))
            details { summary { "Stream as received" } (payload(&response.body)) }
        } @else {
            (payload(&response.body))
        }
        (pairs("Response headers", &response.headers))
    }
}

fn answer(answer: &Answer, is_streaming: bool) -> Markup {
    let end = match (answer.complete, is_streaming) {
        (true, _) => "Complete",
        (false, true) => "Still streaming",
        (false, false) => "Incomplete",
    };
    html! {
        @if !answer.reasoning.is_empty() { details { summary { "Reasoning" } blockquote { (answer.reasoning) } } }
        @if !answer.text.is_empty() { blockquote { (answer.text) } }
        @for call in &answer.tool_calls { h3 { "Tool call " code { (call.name) } } (formatted(&call.arguments)) }
        @if answer.cut { p.muted { "Cut: a part of the answer is left out." } }
        dl.facts {
            @if let Some(model) = &answer.model { (fact("Model", model)) }
            (fact("Answer", end))
            @if let Some(reason) = &answer.finish_reason { (fact("Finish reason", reason)) }
        }
    }
}
