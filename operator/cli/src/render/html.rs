//! The HTML that the web page and the backtest report share. No I/O.
//!
//! The templates escape every value. Only the embedded stylesheet is inserted unescaped.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use maud::{DOCTYPE, Markup, PreEscaped, Render, html};
use sha2::{Digest, Sha256};

use crate::util::output::escape;

pub(crate) mod body;
pub(crate) mod comparison;

pub(crate) const STYLESHEET: &str = include_str!("html/style.css");

/// The color of a state. Text always says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Neutral,
    Info,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Info => "info",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }

    pub(crate) fn of_status(status: u16) -> Self {
        match status {
            200..400 => Self::Good,
            400..500 => Self::Warning,
            _ => Self::Bad,
        }
    }
}

pub(crate) fn document(title: &str, head: Markup, body: Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                (head)
                title { (title) " · Decree" }
            }
            body { (body) }
        }
    };
    // A browser would hide control characters, and let others reorder the text.
    escape(&page.into_string().replace("\r\n", "\n"))
}

/// A file that needs no other, and may neither load nor run anything.
pub(crate) fn standalone(title: &str, content: Markup) -> String {
    let hash = STANDARD.encode(Sha256::digest(STYLESHEET));
    let policy =
        format!("default-src 'none'; style-src 'sha256-{hash}'; base-uri 'none'; form-action 'none'");
    let head = html! {
        meta http-equiv="Content-Security-Policy" content=(policy);
        style { (PreEscaped(STYLESHEET)) }
    };
    let body = html! {
        header.bar { span.brand { (logo()) "Decree" } }
        main { (content) }
    };
    document(title, head, body)
}

pub(crate) fn logo() -> Markup {
    html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24" width="24" height="24" aria-hidden="true" {
            rect width="24" height="24" rx="6" fill="#4f56d9" {}
            path d="M7 7.5h7M7 12h10M7 16.5h7" stroke="#fff" stroke-width="2.2" stroke-linecap="round" {}
        }
    }
}

pub(crate) fn badge(tone: Tone, text: impl Render) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (text) } }
}

pub(crate) fn status_badge(status: u16) -> Markup {
    badge(Tone::of_status(status), status)
}

/// A message with a title. Text between backticks becomes code.
pub(crate) fn notice(tone: Tone, title: &str, message: &str) -> Markup {
    html! { div class={ "notice " (tone.class()) } { strong { (title) } p { (prose(message)) } } }
}

/// Takes the place of missing content.
pub(crate) fn empty(title: &str, advice: &str) -> Markup {
    html! { div.empty { h2 { (title) } p { (prose(advice)) } } }
}

pub(crate) fn prose(text: &str) -> Markup {
    html! {
        @for (part, is_code) in text.split('`').zip([false, true].into_iter().cycle()) {
            @if is_code { code { (part) } } @else { (part) }
        }
    }
}

pub(crate) fn card(title: &str, content: Markup) -> Markup {
    html! { section.card aria-label=(title) { h2 { (title) } (content) } }
}

/// An item of a `dl`.
pub(crate) fn fact(name: &str, value: impl Render) -> Markup {
    html! { div { dt { (name) } dd { (value) } } }
}

/// A table that scrolls sideways in a narrow window.
pub(crate) fn table(columns: &[&str], rows: Markup) -> Markup {
    html! {
        div.scroll {
            table {
                thead { tr { @for column in columns { th scope="col" { (column) } } } }
                tbody { (rows) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::compare::response::Response;

    #[test]
    fn markup_and_escape_sequences_stay_text() {
        let text = "\"><script>alert(1)</script>\x1b[2J\u{9b}\u{202e}";
        let json = serde_json::json!({ text: text }).to_string();
        let responses = [text, json.as_str()].map(|data| Response {
            status: 200,
            headers: vec![("x-note".into(), data.into())],
            data: data.into(),
            omitted_bytes: None,
        });
        let content = html! {
            (notice(Tone::Bad, text, &format!("`{text}`")))
            (body::formatted(text))
            (body::formatted(&json))
            (comparison::side_by_side(&[text, text], &responses))
        };
        let page = standalone(text, card(text, content));
        assert!(page.contains(r"&quot;&gt;&lt;script&gt;alert(1)&lt;/script&gt;\u{1b}[2J\u{9b}\u{202e}"));
        assert!(!page.contains("<script") && !page.contains(['\x1b', '\u{9b}', '\u{202e}']));
        // The policy has the hash of exactly this text.
        assert!(
            page.contains(&format!("<style>{STYLESHEET}</style>")) && page.contains("default-src 'none'")
        );
    }
}
