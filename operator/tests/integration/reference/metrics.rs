//! `docs/reference/metrics.md` lists exactly the metrics that the sources register.
//!
//! That page is written by hand. The sidecar builds its registry for each scrape from the features that are running, so
//! no registry in a test has every metric.

use std::collections::BTreeSet;
use std::path::Path;

const PAGE: &str = include_str!("../../../../docs/reference/metrics.md");
const TYPES: [&str; 3] = ["counter", "gauge", "histogram"];

#[test]
fn the_page_lists_exactly_the_registered_metrics() {
    let operator = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut registered = BTreeSet::new();
    for (_, literal) in string_literals(&operator.join("../sidecar/src")) {
        if literal.starts_with("decree_") || literal.starts_with("kafka_consumer_") {
            registered.insert(literal);
        }
    }
    for (code, literal) in string_literals(&operator.join("src/telemetry")) {
        if code.ends_with(".register(") || code.ends_with(".encode_descriptor(") {
            registered.insert(format!("decree_operator_{literal}"));
        }
    }
    let listed = listed();
    let differences: Vec<_> = registered.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "only registered, or only on the page: {differences:?}");
}

/// The names in the page's tables, without the suffix that the encoder gives to counters.
fn listed() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for line in PAGE.lines() {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        if cells.get(2).is_some_and(|kind| TYPES.contains(kind)) {
            names.insert(cells[1].trim_matches('`').trim_end_matches("_total").to_owned());
        }
    }
    names
}

/// Each string literal in the files below `path` that use the metrics library, with the code that precedes it.
fn string_literals(path: &Path) -> Vec<(String, String)> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| string_literals(&entry.unwrap().path())).collect();
    }
    let source = std::fs::read_to_string(path).unwrap_or_default();
    if !source.contains("prometheus_client") {
        return Vec::new();
    }
    let without_tests = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    // Any text between two quotes counts, so that an escaped quote cannot hide the later literals.
    let parts: Vec<_> = without_tests.split('"').collect();
    parts.windows(2).map(|pair| (pair[0].trim_end().to_owned(), pair[1].to_owned())).collect()
}
