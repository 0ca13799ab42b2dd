//! Shows a body as indented JSON if it is that, and otherwise as text.

use decree_sidecar::mask;
use maud::{Markup, html};
use serde_json::Value;

use crate::render::compare::json::Json;
use crate::render::compare::response::hide_credentials;
use crate::util::output::size;

const MAX_SHOWN_BYTES: usize = 64 << 10;

pub(crate) fn formatted(text: &str) -> Markup {
    Printer { marked: &[], hides_credentials: false }.body(text)
}

/// Marks the fields at these JSON pointers, and hides credentials as a comparison in the terminal does.
pub(super) fn compared(text: &str, marked: &[&str]) -> Markup {
    Printer { marked, hides_credentials: true }.body(text)
}

struct Printer<'a> {
    marked: &'a [&'a str],
    hides_credentials: bool,
}

impl Printer<'_> {
    fn body(&self, text: &str) -> Markup {
        let shown = &text[..text.floor_char_boundary(MAX_SHOWN_BYTES)];
        html! {
            @if text.is_empty() {
                p.muted { "No body" }
            } @else if let Some(document) = Json::parse(shown) {
                pre { (self.value(&document, "", "\n")) }
            } @else {
                pre { (self.text(shown)) }
            }
            @if shown.len() < text.len() {
                p.muted { "Cut after " (size(shown.len() as u64)) " of " (size(text.len() as u64)) "." }
            }
        }
    }

    fn text(&self, text: &str) -> String {
        if self.hides_credentials { hide_credentials(text) } else { text.to_owned() }
    }

    /// `newline` includes the indentation of the line on which the value starts.
    fn value(&self, value: &Json<'_>, pointer: &str, newline: &str) -> Markup {
        let string = |text: String| html! { span.string { (Value::String(text).to_string()) } };
        let is_hidden = self.hides_credentials && mask::is_credential(pointer);
        match value {
            Json::Object(members) => {
                let members = members.iter().map(|(name, value)| (Some(name.as_str()), value));
                html! { "{" (self.children(&members.collect::<Vec<_>>(), pointer, newline)) "}" }
            }
            Json::Array(items) => {
                let items: Vec<_> = items.iter().map(|item| (None, item)).collect();
                html! { "[" (self.children(&items, pointer, newline)) "]" }
            }
            Json::Other(Value::String(text)) if is_hidden && !text.starts_with(mask::HIDDEN) => {
                string(mask::hide(text))
            }
            Json::Other(Value::String(text)) => string(self.text(text)),
            Json::Number(_) if is_hidden => string(mask::hide(&value.text())),
            Json::Number(_) | Json::Other(_) => html! { span.literal { (value.text()) } },
        }
    }

    fn children(&self, children: &[(Option<&str>, &Json<'_>)], parent: &str, newline: &str) -> Markup {
        let indented = format!("{newline}  ");
        let lines = children.iter().enumerate().map(|(index, &(name, value))| {
            let segment =
                name.map_or_else(|| index.to_string(), |name| name.replace('~', "~0").replace('/', "~1"));
            let pointer = format!("{parent}/{segment}");
            let line = html! {
                @if let Some(name) = name { span.key { (Value::from(name).to_string()) } ": " }
                (self.value(value, &pointer, &indented))
            };
            html! {
                (indented)
                @if self.marked.contains(&pointer.as_str()) { mark { (line) } } @else { (line) }
                @if index + 1 == children.len() { (newline) } @else { "," }
            }
        });
        html! { @for line in lines { (line) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_body_is_cut_between_characters_with_a_note() {
        let shown = formatted(&"€".repeat(1 << 20)).into_string();
        assert!(shown.len() < MAX_SHOWN_BYTES + 100 && shown.contains("Cut after 64.0 KiB of 3.0 MiB."));
    }
}
