//! Matches commands against a query's filters, as a person types or pastes them. No I/O.
//!
//! `/caf%C3%A9/7` matches `café`, `post /Café/` and `https://shop.example/caf%c3%a9/7#top`. A filter always matches the
//! exact text too.

use decree_wire::entry::Body;
use icu_normalizer::ComposingNormalizerBorrowed;
use percent_encoding::percent_decode_str;

use super::query::{Query, Row, status_word};
use super::story::CommandResult;

pub(super) struct Filter<'a> {
    query: &'a Query,
    /// The ways to read the path filter.
    requests: Vec<RequestPrefix>,
    /// The ID filter, [`decoded`].
    id: Option<String>,
}

struct RequestPrefix {
    method: Option<String>,
    /// Already [`folded`].
    target: String,
}

impl<'a> Filter<'a> {
    pub(super) fn new(query: &'a Query) -> Self {
        let requests = query.path.as_deref().map(request_prefixes).unwrap_or_default();
        Self { query, requests, id: query.id.as_deref().map(bare).map(decoded) }
    }

    /// Whether the entry is a client's command with another ID. That is much cheaper to find out than its row.
    pub(super) fn excludes(&self, body: &Body) -> bool {
        let Body::Command(command) = body else { return false };
        let is_replaced = command.is_trigger() || command.is_subscription_record();
        !is_replaced && command.id.as_deref().is_some_and(|id| !self.selects_id(id))
    }

    /// Unlike the other filters, this one keeps the case, which is all that tells some IDs apart.
    fn selects_id(&self, id: &str) -> bool {
        self.id.iter().all(|wanted| *wanted == decoded(bare(id)))
    }

    /// Applies the filters that need no outcome.
    pub(super) fn selects_request(&self, row: &Row) -> bool {
        let Query { since, until, path, kind, .. } = self.query;
        since.is_none_or(|since| row.time >= since)
            && until.is_none_or(|until| row.time <= until)
            && path.iter().all(|path| self.selects_path(path, row))
            && kind.iter().all(|kind| *kind == row.kind || folded(bare(kind)) == folded(&row.kind))
            && self.selects_id(&row.id)
    }

    fn selects_path(&self, typed: &str, row: &Row) -> bool {
        let Some((method, target)) = row.method.as_ref().zip(row.target.as_ref()) else { return false };
        if target.starts_with(typed) {
            return true;
        }
        let target = folded_target(target);
        self.requests.iter().any(|prefix| {
            target.starts_with(&prefix.target)
                && prefix.method.iter().all(|wanted| wanted.eq_ignore_ascii_case(method))
        })
    }

    pub(super) fn selects_outcomes(&self, row: &Row) -> bool {
        let Some(wanted) = self.query.status.as_deref().map(status_word) else { return true };
        row.outcomes.iter().any(|outcome| match (&outcome.result, outcome.status) {
            _ if wanted == "aborted" => outcome.aborted,
            (_, Some(status)) => status.to_string().starts_with(wanted.trim_end_matches('x')),
            (CommandResult::Ordered, _) => wanted == "ordered",
            (CommandResult::Duplicate { .. }, _) => wanted == "duplicate",
            (CommandResult::Reused { .. }, _) => wanted == "duplicate" || wanted == "reused",
            (CommandResult::Void { .. }, _) => wanted == "void",
            (CommandResult::Skipped, _) => wanted == "skipped",
            _ => false,
        })
    }
}

/// `typed` without the spaces and quotes around it.
pub(super) fn bare(typed: &str) -> &str {
    let typed = typed.trim();
    let unquoted =
        ['"', '\'', '`'].into_iter().find_map(|quote| typed.strip_prefix(quote)?.strip_suffix(quote));
    unquoted.unwrap_or(typed)
}

/// A first word may be a method, or the start of a path without its slash.
fn request_prefixes(typed: &str) -> Vec<RequestPrefix> {
    // Lists end a long request with one of these.
    let typed = bare(typed).trim_end_matches('…');
    let typed = typed.strip_suffix("...").unwrap_or(typed);
    let mut prefixes: Vec<_> = targets(typed).map(|target| RequestPrefix { method: None, target }).collect();
    let (word, rest) = typed.split_once(char::is_whitespace).unwrap_or((typed, ""));
    let rest = rest.split(" HTTP/").next().unwrap_or_default();
    prefixes
        .extend(targets(bare(rest)).map(|target| RequestPrefix { method: Some(word.to_owned()), target }));
    prefixes
}

/// The request targets that a path or a URL may stand for. Without a scheme, `a.b/c` may be either.
fn targets(typed: &str) -> impl Iterator<Item = String> {
    let is_scheme =
        |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    let url = typed.split_once("://").filter(|(scheme, _)| is_scheme(scheme)).map(|(_, rest)| rest);
    let address = url.unwrap_or(typed);
    let (host, rest) = address.split_at(address.find(['/', '?', '#']).unwrap_or(address.len()));
    let is_host = url.is_some() || !rest.is_empty() && (host.contains(['.', ':']) || host == "localhost");
    let of_url = is_host.then(|| rest.split('#').next().unwrap_or_default());
    let of_path = url.is_none().then_some(typed);
    of_url.into_iter().chain(of_path).map(|target| {
        // The rows hide credentials, so a filter can neither miss because of one nor test a guess.
        let shown = crate::mask::target(target);
        folded_target(&format!("/{}", shown.strip_prefix('/').unwrap_or(&shown)))
    })
}

fn folded_target(target: &str) -> String {
    match target.split_once('?') {
        Some((path, query)) => format!("{}?{}", folded(path), folded(query).replace('+', " ")),
        None => folded(target),
    }
}

/// [`decoded`], and in lower case.
fn folded(text: &str) -> String {
    decoded(text).chars().flat_map(char::to_lowercase).collect()
}

/// Without percent escapes, and in Unicode's composed form. Escapes that are not UTF-8 are read as Latin-1.
fn decoded(text: &str) -> String {
    let bytes = percent_decode_str(text);
    let text = bytes.clone().decode_utf8().unwrap_or_else(|_| bytes.map(char::from).collect());
    ComposingNormalizerBorrowed::new_nfc().normalize(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::query::RowOutcome;

    #[test]
    fn a_path_matches_as_it_is_typed_or_pasted() {
        for (target, matching, others) in [
            (
                "/caf%C3%A9/a%20b",
                &["/caf%C3", "/café/a b", " Café ", "/cafe\u{301}", "/caf%c3%a9", "'/café'", "/café/a…", ""]
                    [..],
                &["/cafe/", "/a b", "/café/a+b", "//café"][..],
            ),
            (
                "/pay/7",
                &["post", "post /pay", "POST  pay/7", "POST /pay/7 HTTP/1.1", "post http://shop/pay"],
                &["put", "PUT /pay", "post /refund", "/post"],
            ),
            (
                "/pay/7",
                &[
                    "HTTPS://shop.example/pay/7#top",
                    "localhost:8080/pay",
                    "shop.example/pay",
                    "http://[::1]:80",
                ],
                &["http://pay/7", "v1/pay", "shop.example"],
            ),
            ("/v1.0/caf%E9", &["v1.0/café"], &["v1.0/cafè"]),
            ("/find?q=a+b&token=abc", &["/find?q=a b", "find?q=a%20b&token=other"], &["/find?q=b"]),
            ("/go?to=http://a/b", &["go?to=http://a/b"], &["http://a/b"]),
        ] {
            let row = Row {
                method: Some("POST".into()),
                target: Some(crate::mask::target(target)),
                ..Row::default()
            };
            for typed in matching.iter().chain(others) {
                let query = Query { path: Some((*typed).into()), ..Query::default() };
                assert_eq!(
                    Filter::new(&query).selects_request(&row),
                    matching.contains(typed),
                    "{typed:?} {target}"
                );
            }
        }
    }

    #[test]
    fn a_type_ignores_case_and_an_id_does_not() {
        let row = Row { id: "Zoë-1".into(), kind: "com.shop.Paid".into(), ..Row::default() };
        let selects = |query: Query| Filter::new(&query).selects_request(&row);
        let by_id = |id: &str| selects(Query { id: Some(id.into()), ..Query::default() });
        let by_type = |kind: &str| selects(Query { kind: Some(kind.into()), ..Query::default() });
        assert_eq!([" \"Zoë-1\"\n", "Zo%C3%AB-1", "zoë-1", "Zoë"].map(by_id), [true, true, false, false]);
        assert_eq!([" com.shop.paid ", "com.shop"].map(by_type), [true, false]);
    }

    #[test]
    fn a_status_is_valid_and_matches_in_any_case_and_with_its_reason_phrase() {
        let outcome = RowOutcome {
            class: "a".into(),
            result: CommandResult::Applied,
            status: Some(402),
            aborted: true,
        };
        let skipped =
            RowOutcome { class: "b".into(), result: CommandResult::Skipped, status: None, aborted: false };
        let row = Row { outcomes: vec![outcome, skipped], ..Row::default() };
        for (typed, is_match) in [
            (" 4XX ", true),
            ("402 Payment Required", true),
            ("Skipped", true),
            ("Aborted", true),
            ("404", false),
            ("reused ID", false),
        ] {
            let query = Query { status: Some(typed.into()), ..Query::default() };
            assert_eq!(
                (query.validate(), Filter::new(&query).selects_outcomes(&row)),
                (Ok(()), is_match),
                "{typed}"
            );
        }
    }
}
