//! Compares a generated file with the committed one. The CLI's tests use this module too.

use std::path::Path;

/// Fails unless `file` contains `generated`. With `UPDATE_GOLDEN` set, rewrites the file first.
///
/// A relative path starts at the directory of the crate under test.
#[track_caller]
pub(crate) fn assert_current(file: impl AsRef<Path>, generated: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, generated).unwrap();
    }
    let committed = std::fs::read_to_string(&file).unwrap();
    let first_difference = committed.lines().zip(generated.lines()).find(|(old, new)| old != new);
    assert!(
        committed == generated,
        "{} is outdated. Run this test with UPDATE_GOLDEN=1 to rewrite it. First difference: {first_difference:#?}",
        file.display()
    );
}
