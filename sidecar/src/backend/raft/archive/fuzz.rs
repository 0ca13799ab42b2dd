//! Fuzzing entry points for the log archive. `crate::fuzz` describes what they return.

use std::fmt::Debug;
use std::hint::black_box;

use bytes::Bytes;

use super::head::{HEAD, Head};
use super::restore;
use crate::backend::raft::codec;
use crate::backend::raft::storage::log_store::OfflineStore;
use crate::snapshot::checked_json;
use crate::snapshot::fuzz::TempParts;

/// The last index to restore. It is small, because a restore fills every gap before it with blank entries.
const LAST_INDEX: u64 = 100;

/// Decodes the archive's head with its checksum, and derives what a restore needs from it.
pub fn archive_head(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let head: Head = checked_json::decode(HEAD, bytes).ok()?;
    black_box((head.agrees_with(&head.genesis, LAST_INDEX), head.clone().describe("cluster")));
    let encoded = checked_json::encode(&head).expect("encode the head");
    Some((head, encoded.into()))
}

/// Restores the uncompressed content of a segment into a new Raft store. Returns whether that succeeds.
pub fn import_archive_segment(content: &[u8]) -> bool {
    let parts = TempParts::new();
    let store = OfflineStore::create(&parts.folder.path().join("log"), 1).expect("create the store");
    restore::append(store, parts.with_content("segment", content), LAST_INDEX).is_ok()
}

/// Encodes the entry payload that seals or unseals the log.
pub fn encode_seal(sealed: bool) -> Bytes {
    if sealed { codec::encode_seal() } else { codec::encode_unseal() }
}
