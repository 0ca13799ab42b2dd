//! Fuzzes the files of a snapshot and the head of the log archive.

use decree_sidecar::fuzz;
use decree_wire::group::MemberId;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::round_trip::{same_bytes, same_value};
use crate::samples;
use crate::target::{Format, Target};

/// The `snapshot` target.
pub const TARGET: Target = Target {
    name: "snapshot",
    formats: &[
        Format {
            name: "part",
            check: |input| same_bytes(input, fuzz::part_records),
            seeds: || vec![samples::part([b"record".to_vec(), Vec::new()])],
        },
        Format {
            name: "checksum",
            check: |input| same_value(input, fuzz::manifest),
            seeds: || vec![with_checksum(&manifests()[0])],
        },
        Format {
            name: "manifest",
            check: |input| same_value(&with_checksum(input), fuzz::manifest),
            seeds: manifests,
        },
        Format {
            name: "head",
            check: |input| same_value(&with_checksum(input), fuzz::archive_head),
            seeds: heads,
        },
        Format {
            name: "command",
            check: |input| same_value(input, fuzz::stored_command),
            seeds: || samples::commands().map(fuzz::encode_stored_command).into(),
        },
        Format {
            name: "values",
            check: |input| same_value(input, fuzz::snapshot_values),
            seeds: || vec![samples::json(&samples::values())],
        },
        Format {
            name: "index",
            check: |input| same_value(input, fuzz::block_index),
            seeds: || vec![index()],
        },
    ],
};

/// A size or index that a single mutation can raise to `u64::MAX`. A fuzzer rarely finds 20 digits by itself.
const LARGE: u64 = u64::MAX - 5;

/// Appends a valid checksum, so that mutations reach the parser.
fn with_checksum(json: &[u8]) -> Vec<u8> {
    [json, format!("\n{:x}\n", Sha256::digest(json)).as_bytes()].concat()
}

fn versioned_json(content: &Value) -> Vec<u8> {
    samples::json(&json!({"format": 1, "content": content}))
}

fn part(bytes: u64) -> Value {
    json!({"name": "app/9-log.part.zst", "bytes": bytes, "sha256": "ab"})
}

fn manifests() -> Vec<Vec<u8>> {
    let segments = json!([{"part": part(1), "first": 1, "last": 9, "records": 2}]);
    let pack = json!({"id": 0, "part": part(LARGE), "length": 3, "live": 2});
    let states = [
        json!({"http": {"part": part(1), "contentType": "text/plain", "length": 2}}),
        json!({"volume": {"part": part(LARGE)}}),
        json!({"commands": {"segments": segments}}),
        json!({"blocks": {"index": part(1), "packs": [pack], "length": 2}}),
    ];
    let skips = json!({"skipped": [{"log": "log", "position": 3}]});
    let manifest = |state| {
        versioned_json(&json!({
            "class": "app", "log": "log", "position": 9, "time": 1, "agent": "a", "skips": skips,
            "values": part(1), "outcomes": part(1), "window": segments, "state": state,
        }))
    };
    states.map(manifest).into()
}

/// A directory, a file with an extended attribute and a block, a symbolic link and a hard link.
fn index() -> Vec<u8> {
    let records = [
        b"\0\x01a\0\x07\x02\x02\0".to_vec(),
        b"\0\x03a/b\x01\x80\x40\x07\x02\x02\x01\x06user.a\x01b".to_vec(),
        b"\x01\x01\x03\x05a 16-byte digest".to_vec(),
        b"\0\x01c\x02\x01a\x07\x02\x02\0".to_vec(),
        b"\0\x01d\x03\x03a/b\x07\x02\x02\0".to_vec(),
    ];
    [vec![7; 192], samples::part(records)].concat()
}

fn heads() -> Vec<Vec<u8>> {
    let ancestors = json!([{"incarnation": "old", "base": 0, "fork": 3}]);
    let head = |last: u64| {
        versioned_json(&json!({
            "genesis": {"incarnation": "log", "base": 70_000, "first": MemberId(7), "ancestors": ancestors},
            "cluster": "cluster", "time": 1, "sealed": true, "consumed": 2,
            "start": [{"term": 1, "index": 4}, samples::prefix()],
            "segments": [{"part": part(1), "first": 5, "last": {"term": 2, "index": last}}],
        }))
    };
    [200, LARGE].map(head).into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(1);
    }
}
