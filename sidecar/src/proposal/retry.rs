//! Compares a command that has a client's id with the original of that id, where fingerprints do not suffice. No I/O.
//!
//! A retry must be compared with what the client first sent. An enriched command therefore keeps the fingerprint of its
//! original content. An upload's outcome keeps its multipart boundary, which changes with each attempt.

use bytes::Bytes;
use decree_wire::command::{Command, Fingerprint};
use memchr::memmem;
use mime::{BOUNDARY, Mime};

use crate::app::{Outcome, request_summary};
use crate::util::multipart::{delimiter, offsets};

/// What is kept of a command in case it turns out to be a retry.
#[derive(Debug)]
pub(super) struct Retry {
    credentials: Option<Bytes>,
    /// The command, if it is multipart.
    pub(super) upload: Option<Command>,
}

impl Retry {
    /// Returns `None` if the command has no id yet, and so cannot be a retry.
    pub(super) fn of(command: &Command) -> Option<Self> {
        command.id.as_ref().map(|_| Self {
            credentials: request_summary::credentials_hash(command),
            upload: request_summary::multipart_type(command).map(|_| command.clone()),
        })
    }

    /// Removes `Set-Cookie` from an outcome that was produced for other credentials. The application does not see a
    /// retry, so whoever knows the id and the content could otherwise take over the original client's session.
    pub(super) fn withhold_foreign_cookies(&self, outcome: &mut Outcome) {
        let original = request_summary::recorded_credentials(outcome);
        if original.is_some() && original != self.credentials.as_ref() {
            outcome.headers.retain(|(name, _)| name != "set-cookie");
        }
    }
}

/// The fingerprint that the multipart command `upload` would have with the boundary of the command that had `outcome`.
/// Clients choose a new boundary for each attempt. Returns `None` if the two cannot differ only in that.
pub(super) fn fingerprint_with_original_boundary(upload: &Command, outcome: &Outcome) -> Option<Fingerprint> {
    let content_type = request_summary::recorded_multipart_type(outcome)?;
    let original: Mime = content_type.parse().ok()?;
    let retried: Mime = upload.content_type.as_ref()?.parse().ok()?;
    let parameters = |media| Mime::params(media).filter(|(name, _)| *name != BOUNDARY);
    if original.essence_str() != retried.essence_str() || !parameters(&original).eq(parameters(&retried)) {
        return None;
    }
    let payload = replace_delimiter(
        &upload.payload,
        delimiter(&retried)?.as_bytes(),
        delimiter(&original)?.as_bytes(),
    )?;
    Some(Command { content_type: Some(content_type.to_owned()), payload, ..upload.clone() }.fingerprint())
}

/// Replaces `from` with `to` at the start of each line. Returns `None` if a part contains `to`, because the result
/// would have other parts.
fn replace_delimiter(body: &[u8], from: &[u8], to: &[u8]) -> Option<Bytes> {
    /// `--` and the longest boundary of RFC 2046.
    const MAX_DELIMITER: usize = 72;
    let delimiters = || offsets(body, from);
    let count = delimiters().count();
    // A body of nothing but short delimiters must not grow to many times the size that was budgeted.
    let growth = count.saturating_mul(to.len().saturating_sub(from.len()));
    if growth > body.len() + MAX_DELIMITER * 16 {
        return None;
    }
    let mut out = Vec::with_capacity(body.len() + growth);
    let mut copied = 0;
    for (end, delimiter) in delimiters().map(|at| (at, to)).chain([(body.len(), &[][..])]) {
        let part = &body[copied..end];
        if memmem::find(part, to).is_some() {
            return None;
        }
        out.extend_from_slice(part);
        out.extend_from_slice(delimiter);
        copied = end + from.len();
    }
    Some(out.into())
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Request;

    use super::*;

    fn upload(parameters: &str, boundary: &str, parts: &[&str]) -> Command {
        let parts: Vec<_> = parts.iter().map(|part| format!("--{boundary}\r\n\r\n{part}\r\n")).collect();
        Command {
            content_type: Some(format!("multipart/form-data; {parameters}")),
            payload: format!("{}--{boundary}--\r\n", parts.concat()).into(),
            ..Command::default()
        }
    }

    fn outcome_of(command: &Command) -> Outcome {
        let headers = vec![("set-cookie".into(), "session=new".into())];
        let mut outcome = Outcome { status: 200, headers, body: "".into(), omitted: None };
        request_summary::record(command, &mut outcome);
        outcome
    }

    #[test]
    fn an_upload_repeats_the_original_only_if_nothing_but_the_boundary_differs() {
        let original = upload("boundary=first", "first", &["one", "two"]);
        for (retry, expected) in [
            (upload("boundary=--------2nd", "--------2nd", &["one", "two"]), true),
            (upload("Boundary=\"a:b\"", "a:b", &["one", "two"]), true),
            (upload("boundary=t", "t", &["one", "two"]), true),
            (upload("boundary=first2", "first2", &["one", "two"]), true),
            (upload("boundary=x", "x", &["one", "TWO"]), false),
            (upload("boundary=x", "x", &["two", "one"]), false),
            (upload("boundary=x", "x", &["one\r\n--first\r\n\r\ntwo"]), false),
            (upload("boundary=x", "first", &["one", "two"]), false),
            (upload("boundary=x; charset=utf-16", "x", &["one", "two"]), false),
            (upload("charset=utf-8", "first", &["one", "two"]), false),
        ] {
            let fingerprint = fingerprint_with_original_boundary(&retry, &outcome_of(&original));
            assert_eq!(fingerprint == Some(original.fingerprint()), expected, "{retry:?}");
        }
    }

    #[test]
    fn a_body_does_not_grow_to_many_times_its_size() {
        assert_eq!(replace_delimiter("--a\n".repeat(1000).as_bytes(), b"--a", &[b'-'; 72]), None);
    }

    #[test]
    fn cookies_that_were_set_for_a_client_with_credentials_are_repeated_only_for_the_same_ones() {
        let with = |headers: &[(&str, &'static str)]| {
            let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
            let request = Request { method: "POST".into(), target: "/".into(), headers };
            Command { id: Some("a".into()), request: Some(request), ..Command::default() }
        };
        let alice = ("cookie", "alice");
        let bob = ("cookie", "bob");
        let token = ("authorization", "t");
        for (original, retry, expected) in [
            (&[alice, token][..], &[token, ("x-attempt", "2"), alice][..], true),
            (&[], &[bob], true),
            (&[alice], &[bob], false),
            (&[token], &[], false),
        ] {
            let mut outcome = outcome_of(&with(original));
            Retry::of(&with(retry)).unwrap().withhold_foreign_cookies(&mut outcome);
            assert_eq!(outcome.headers.iter().any(|(name, _)| name == "set-cookie"), expected, "{retry:?}");
        }
    }
}
