//! Follows an export's classes through its settings entries, and matches them with those of a new engine.
//!
//! A class's settings, entropy, statuses and recorded calls are stored under its name. Under any other name, it would
//! replay the commands without them.

use std::collections::BTreeSet;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};

use super::header::Header;
use crate::backup::error::Error;

/// Limits the memory for a file with endless settings entries.
const MAX_REMOVED: usize = 1024;

/// The classes of an export, as far as it has been read. A seed has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Classes {
    pub(crate) current: Vec<String>,
    pub(crate) removed: BTreeSet<String>,
}

impl Classes {
    pub(crate) fn at_start(header: &Header) -> Self {
        let current = header.history().map(|history| history.classes.clone()).unwrap_or_default();
        Self { current, removed: BTreeSet::new() }
    }

    pub(crate) fn observe(&mut self, entry: &Entry) {
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            let earlier = std::mem::replace(&mut self.current, settings.classes.keys().cloned().collect());
            self.removed.extend(earlier.into_iter().take(MAX_REMOVED.saturating_sub(self.removed.len())));
            self.removed.retain(|class| !settings.classes.contains_key(class));
        }
    }

    /// The old and the new name, if an engine with the classes `own` renames the only one.
    pub(crate) fn renamed(&self, engine_classes: &[String]) -> Option<(String, String)> {
        match (self.current.as_slice(), engine_classes) {
            ([old], [new]) if old != new && !self.removed.contains(new) => Some((old.clone(), new.clone())),
            _ => None,
        }
    }

    /// Checks that the export has the history of each class in `own`.
    pub(crate) fn check(&self, engine_classes: &[String]) -> Result<(), Error> {
        let missing: Vec<_> =
            engine_classes.iter().filter(|class| !self.current.contains(class)).cloned().collect();
        if missing.is_empty() || self.current.is_empty() || self.renamed(engine_classes).is_some() {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "the export has no class {}, only {}; import it into a new engine with those class names",
            missing.join(" or "),
            self.current.join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_may_be_left_out_but_only_an_only_class_may_take_an_unused_name() {
        let names = |letters: &str| letters.chars().map(String::from).collect::<Vec<_>>();
        for (current, engine_classes, refusal) in [
            ("", "xy", None),
            ("a", "x", None),
            ("ab", "ab", None),
            ("ab", "b", None),
            ("a", "xy", Some("no class x or y, only a;")),
            ("a", "ax", Some("no class x, only a;")),
            ("ab", "x", Some("no class x, only a, b;")),
            ("a", "r", Some("no class r, only a;")),
        ] {
            let classes = Classes { current: names(current), removed: ["r".to_owned()].into() };
            match (classes.check(&names(engine_classes)), refusal) {
                (Ok(()), None) => {}
                (Err(Error::Refused(why)), Some(expected)) if why.contains(expected) => {}
                (result, _) => panic!("{current} into {engine_classes}: {result:?}"),
            }
        }
    }
}
