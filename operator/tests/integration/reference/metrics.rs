//! Generates `docs/reference/metrics.md` from the registered names and help texts, in the order of `metrics.md.in`.
//!
//! It reads the sources. The sidecar builds its registry for each scrape from the features that are running, so no
//! registry in a test has every metric.

use std::collections::BTreeMap;
use std::path::Path;

use crate::golden;
use crate::markdown::Page;

/// Has a line `@NAME{LABELS} TYPE NOTE` for each metric. The labels and the note are optional.
const OUTLINE: &str = include_str!("metrics.md.in");

#[test]
fn the_page_is_current() {
    let mut unlisted = help_texts();
    let source = "the metrics' help texts and operator/tests/integration/reference/metrics.md.in";
    let mut page = Page::new("Metrics reference", source);
    page.outline(OUTLINE, ["Metric", "Type", "Description"], |series, text| {
        let (kind, note) = text.split_once(' ').unwrap_or((text, ""));
        let name = series.split('{').next().unwrap();
        // The encoder adds this suffix to a counter's registered name.
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        let help = unlisted.remove(name.trim_end_matches("_total"));
        assert!(help.is_some(), "{name} is not registered, or is listed twice");
        [format!("`{series}`"), kind.to_owned(), format!("{}. {note}", help.unwrap())]
    });
    assert!(unlisted.is_empty(), "add these to metrics.md.in: {unlisted:#?}");
    golden::assert_current("../docs/reference/metrics.md", &page.finish());
}

/// The help text of each registered name.
fn help_texts() -> BTreeMap<String, String> {
    let operator = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut texts = BTreeMap::new();
    for source in sources(&operator.join("../sidecar/src")) {
        for literal in literals(&source) {
            if ["decree_", "kafka_consumer_", "gen_ai_client_"]
                .iter()
                .any(|prefix| literal.text.starts_with(prefix))
            {
                texts.insert(literal.text.to_owned(), literal.next_argument());
            }
        }
    }
    for source in sources(&operator.join("src/telemetry")) {
        for literal in literals(&source) {
            if literal.before.ends_with(".register(") || literal.before.ends_with(".encode_descriptor(") {
                texts.insert(format!("decree_operator_{}", literal.text), literal.next_argument());
            }
        }
    }
    texts
}

/// The files below `path` that use the metrics library, without their tests.
fn sources(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect();
    }
    let source = std::fs::read_to_string(path).unwrap_or_default();
    if !source.contains("prometheus_client") {
        return Vec::new();
    }
    vec![source.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned()]
}

/// A string literal, with the code on both sides.
struct Literal<'a> {
    before: &'a str,
    text: &'a str,
    after: &'a str,
}

impl Literal<'_> {
    /// The value of the next argument, which is a literal or a variable that holds one.
    fn next_argument(&self) -> String {
        let argument = self.after.split(',').nth(1).expect(self.text).trim();
        let code = if argument.starts_with('"') {
            self.after
        } else {
            self.before.rsplit_once(&format!("let {argument} =")).expect(self.text).1
        };
        code.split('"').nth(1).expect(self.text).to_owned()
    }
}

/// Any text between two quotes counts, so that an escaped quote cannot hide the later literals.
fn literals(source: &str) -> impl Iterator<Item = Literal<'_>> {
    source.match_indices('"').filter_map(|(start, _)| {
        let (text, after) = source[start + 1..].split_once('"')?;
        Some(Literal { before: source[..start].trim_end(), text, after })
    })
}
