//! Fuzzes the verification of an export. All formats but the first get valid checksums and compression.

use std::fs;

use decree_sidecar::{backup, fuzz};
use decree_wire::entry::Body;
use decree_wire::record;
use serde_json::json;

use crate::target::{Format, Target};
use crate::{round_trip, samples};

/// The `export` target.
pub const TARGET: Target = Target {
    name: "export",
    formats: &[
        Format { name: "file", check: is_valid, seeds: || vec![fuzz::export_with_entries(&sections()[0])] },
        Format { name: "header", check: |input| is_valid(&fuzz::export_with_header(input)), seeds: headers },
        Format {
            name: "entry",
            check: |input| round_trip::same_value(input, fuzz::export_entry),
            seeds: entries,
        },
        Format {
            name: "entries",
            check: |input| is_valid(&fuzz::export_with_entries(input)),
            seeds: sections,
        },
        Format { name: "files", check: |input| is_valid(&fuzz::export_with_files(input)), seeds: archives },
    ],
};

fn is_valid(file: &[u8]) -> bool {
    backup::verify(file).is_ok()
}

fn headers() -> Vec<Vec<u8>> {
    let content = json!({"seed": {"class": "a", "state": {"commands": {"segments": []}}}});
    vec![samples::json(&json!({"id": "id", "created": 1, "firstPosition": 1000, "content": content}))]
}

fn entries() -> Vec<Vec<u8>> {
    let records = samples::records();
    let bodies = records.iter().map(record::decode).chain([Body::Void("why".into())]);
    bodies.map(fuzz::encode_export_entry).collect()
}

fn sections() -> Vec<Vec<u8>> {
    entries().iter().map(|entry| samples::length_prefixed(entry)).collect()
}

fn archives() -> Vec<Vec<u8>> {
    let folder = tempfile::tempdir().expect("create a directory");
    let mut builder = tar::Builder::new(Vec::new());
    fs::write(folder.path().join("long".repeat(30)), "text").expect("write a file");
    fs::File::create(folder.path().join("sparse"))
        .and_then(|file| file.set_len(1 << 20))
        .expect("write a file");
    builder.append_dir_all("data", folder.path()).expect("archive the files");
    vec![builder.into_inner().expect("end the archive")]
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_decode_and_their_truncations_do_not_panic() {
        super::TARGET.check_seeds(7);
    }
}
