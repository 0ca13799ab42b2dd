//! Turns differing rows and files into values that can be classified like those of responses.
//!
//! The values are not masked, so they must never be printed.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use decree_sidecar::inspect::RowDifference;
use decree_sidecar::mask;
use decree_wire::file_state::Part;

use crate::render::compare::difference::{Difference, Place};

/// Only the start of a larger file is examined.
const MAX_FILE_BYTES: u64 = 64 << 10;
/// The magnitudes in a model's vector. Other bytes rarely decode to nothing but these.
const VECTOR_ELEMENTS: std::ops::Range<f64> = 1e-20..1e6;

/// Each difference has the values of the two copies whose files are at `roots`. There is at least one.
pub(super) fn differences(roots: &[PathBuf; 2], rows: &[(&Part, Option<RowDifference>)]) -> Vec<Difference> {
    let mut found = Vec::new();
    for (part, row) in rows {
        match row {
            Some(row) if is_paired(row) => found.extend(in_columns(part, row)),
            Some(_) => {}
            None => found.extend(in_text(roots, part)),
        }
    }
    if found.is_empty() {
        found.push(Difference { place: Place::Body, values: vec!["present".into(), "absent".into()] });
    }
    found
}

/// Whether both copies have the row. If one has further rows, the two that were found may be unrelated.
pub(super) fn is_paired(row: &RowDifference) -> bool {
    row.counts[0] == row.counts[1] && row.columns.iter().any(|(_, values)| values.iter().all(Option::is_some))
}

/// Whether both copies have the file, in a binary format that the sidecar cannot read.
pub(super) fn is_opaque(roots: &[PathBuf; 2], part: &Part) -> bool {
    roots.iter().all(|root| read_start(root, part).is_some_and(|bytes| is_binary(&bytes)))
}

fn in_columns(part: &Part, row: &RowDifference) -> Vec<Difference> {
    let mut found = Vec::new();
    for ((name, shown), raw) in row.columns.iter().zip(&row.raw) {
        let [Some(left), Some(right)] = shown else { continue };
        let is_hidden = left.starts_with(mask::HIDDEN) || right.starts_with(mask::HIDDEN);
        let values = match raw.each_ref().map(|bytes| decode(bytes)) {
            [Some(left), Some(right)] if is_hidden && left != right => vec![left, right],
            _ => vec![left.clone(), right.clone()],
        };
        found.push(Difference { place: Place::Field(part.pointer(Some(name))), values });
    }
    found
}

/// Like rows, the lines of two files may be unrelated if one has more.
fn in_text(roots: &[PathBuf; 2], part: &Part) -> Option<Difference> {
    let left = decode(&read_start(&roots[0], part)?)?;
    let right = decode(&read_start(&roots[1], part)?)?;
    let is_paired = left != right && left.lines().count() == right.lines().count();
    is_paired.then(|| Difference { place: Place::Body, values: vec![left, right] })
}

fn read_start(root: &Path, part: &Part) -> Option<Vec<u8>> {
    let path = root.join(&part.file);
    if part.table.is_some() || !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_FILE_BYTES).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Text may have been cut within its last character.
fn is_binary(bytes: &[u8]) -> bool {
    bytes.contains(&0) || std::str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some())
}

/// Text as it is, and a packed vector as a list of numbers.
fn decode(bytes: &[u8]) -> Option<String> {
    if !is_binary(bytes) {
        return Some(String::from_utf8_lossy(bytes).into_owned());
    }
    vector(bytes, |element| f64::from(f32::from_le_bytes(element)))
        .or_else(|| vector(bytes, f64::from_le_bytes))
}

fn vector<const WIDTH: usize>(bytes: &[u8], parse: fn([u8; WIDTH]) -> f64) -> Option<String> {
    let (elements, rest) = bytes.as_chunks::<WIDTH>();
    let numbers: Vec<f64> = elements.iter().copied().map(parse).collect();
    let is_plausible = numbers.iter().all(|number| *number == 0.0 || VECTOR_ELEMENTS.contains(&number.abs()));
    (rest.is_empty() && is_plausible).then(|| format!("{numbers:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_vectors_are_decoded_but_packed_integers_are_not() {
        assert_eq!(decode(b"/data/a").unwrap(), "/data/a");
        assert_eq!(decode(&[0.5_f32, -2.0].map(f32::to_le_bytes).concat()).unwrap(), "[0.5, -2.0]");
        assert_eq!(decode(&0.1_f64.to_le_bytes()).unwrap(), "[0.1]");
        assert_eq!(decode(&100_000_u64.to_le_bytes()), None);
    }

    #[test]
    fn a_text_file_gives_values_and_a_binary_one_is_opaque() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let roots = directories.each_ref().map(|directory| directory.path().to_owned());
        for (root, content) in roots.iter().zip(["1", "2"]) {
            std::fs::write(root.join("text"), content).unwrap();
            std::fs::write(root.join("binary"), format!("\0{content}")).unwrap();
        }
        let [text, binary] = ["text", "binary"].map(|name| Part::new(name.into(), None));
        assert_eq!(differences(&roots, &[(&binary, None), (&text, None)])[0].values, ["1", "2"]);
        assert!(is_opaque(&roots, &binary) && !is_opaque(&roots, &text));
    }
}
