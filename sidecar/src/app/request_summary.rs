//! Keeps what a retry is compared with, beyond the command's fingerprint, in reserved headers of the outcome.
//!
//! The journal and snapshots retain outcomes, so this needs no read of the log and survives a trim. No client receives
//! these headers, and the digest does not cover them. An outcome that an older sidecar recorded has none.

use bytes::Bytes;
use decree_wire::attributes::header::CALLER;
use decree_wire::command::Command;
use sha2::{Digest, Sha256};

use super::Outcome;

/// The content type of a multipart command, which has its boundary.
const MULTIPART_TYPE: &str = "decree-request-multipart";
/// The result of [`credentials_hash`], if the response sets a cookie.
const CREDENTIALS: &str = "decree-request-credentials";

/// Whether a header of an outcome is part of the summary.
pub(crate) fn is_summary(header: &str) -> bool {
    [MULTIPART_TYPE, CREDENTIALS, CALLER].contains(&header)
}

/// Adds the summary of `command` to its outcome.
pub(crate) fn record(command: &Command, outcome: &mut Outcome) {
    if let Some(content_type) = multipart_type(command) {
        outcome.headers.insert(0, (MULTIPART_TYPE.to_owned(), content_type.to_owned().into()));
    }
    if let Some(caller) = caller(command) {
        // A copy, because the command's bytes may share a large buffer.
        outcome.headers.insert(0, (CALLER.to_owned(), Bytes::copy_from_slice(caller)));
    }
    if find(outcome, "set-cookie").is_some()
        && let Some(hash) = credentials_hash(command)
    {
        outcome.headers.insert(0, (CREDENTIALS.to_owned(), hash));
    }
}

/// The hash that identifies the command's client, if it has one.
pub(crate) fn caller(command: &Command) -> Option<&Bytes> {
    command.request.as_ref()?.caller()
}

/// The [`caller`] of the command that had this outcome.
pub(crate) fn recorded_caller(outcome: &Outcome) -> Option<&Bytes> {
    find(outcome, CALLER)
}

/// The command's content type, if it is multipart.
pub(crate) fn multipart_type(command: &Command) -> Option<&str> {
    const PREFIX: &str = "multipart/";
    let is_multipart =
        |media: &&str| media.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX));
    command.content_type.as_deref().filter(is_multipart)
}

/// Hashes the `Authorization` and `Cookie` headers that are stored with the command, if there are any.
pub(crate) fn credentials_hash(command: &Command) -> Option<Bytes> {
    let headers = &command.request.as_ref()?.headers;
    let mut hash = None;
    for credential in ["authorization", "cookie"] {
        for (name, value) in headers.iter().filter(|(name, _)| name == credential) {
            let hash = hash.get_or_insert_with(Sha256::new);
            for part in [name.as_bytes(), b":", value, b"\n"] {
                hash.update(part);
            }
        }
    }
    hash.map(|hash| hex::encode(hash.finalize()).into())
}

/// The [`multipart_type`] of the command that had this outcome.
pub(crate) fn recorded_multipart_type(outcome: &Outcome) -> Option<&str> {
    std::str::from_utf8(find(outcome, MULTIPART_TYPE)?).ok()
}

/// The [`credentials_hash`] of the command that had this outcome. `None` if the outcome sets no cookie.
pub(crate) fn recorded_credentials(outcome: &Outcome) -> Option<&Bytes> {
    find(outcome, CREDENTIALS)
}

fn find<'a>(outcome: &'a Outcome, header: &str) -> Option<&'a Bytes> {
    outcome.headers.iter().find(|(name, _)| name == header).map(|(_, value)| value)
}
