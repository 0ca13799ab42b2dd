//! Makes advised flags fit the run.
//!
//! Many flags set a field of one class. With several classes they need `--class`, and a run takes that only once. A
//! manifest has its own rules, so it takes no `--replicate`. Where a flag would be refused, the advice names its field.

use std::sync::{Mutex, PoisonError};

use super::correction::ADVICE_PREFIX;

const REPLICATE: &str = "--replicate";
/// The flags that advice names, each with the field of a class that it sets.
const FIELDS: [(&str, &str); 10] = [
    ("--deterministic", "app.deterministic"),
    ("--digest-ignore", "replicate.rules[].digestIgnore"),
    ("--drop-header", "replicate.dropHeaders"),
    ("--first-pod", "rollout.initialState: FirstPod"),
    ("--pass-through", "replicate.passThrough"),
    (REPLICATE, "replicate.rules"),
    ("--state-check", "app.stateCheck"),
    ("--state-check-ignore", "app.stateCheckIgnore"),
    ("--state-in-dir", "snapshot.volume (with spec.snapshots)"),
    ("--store-header", "replicate.storeHeaders"),
];

static SCOPE: Mutex<Option<Scope>> = Mutex::new(None);

/// Which flags a run can take.
#[derive(Debug)]
pub(super) struct Scope {
    has_several_classes: bool,
    takes_rules: bool,
    /// The run's `--class`.
    given: Option<String>,
    /// The class that the corrected command line has flags for.
    advised: Option<String>,
}

impl Scope {
    pub(super) fn new(classes: usize, takes_rules: bool, class: Option<String>) -> Self {
        Self { has_several_classes: classes > 1, takes_rules, advised: class.clone(), given: class }
    }

    /// Applies to all later advice.
    pub(super) fn install(self) {
        *SCOPE.lock().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    fn adapt_line(&mut self, class: &str, line: &str) -> String {
        let found: Vec<_> =
            FIELDS.iter().filter_map(|(flag, field)| Some((find_flag(line, flag)?, *flag, *field))).collect();
        let Some(&(start, flag, _)) = found.iter().min() else { return line.into() };
        let is_command_line = line.starts_with(ADVICE_PREFIX);
        let is_taken =
            self.has_several_classes && self.advised.as_deref().is_some_and(|other| other != class);
        if is_taken || flag == REPLICATE && !self.takes_rules {
            let fields = found.iter().map(|(.., field)| *field).collect::<Vec<_>>().join(" and ");
            let instead = format!("for class {class}, so set its {fields} in the manifest instead.");
            return if is_command_line {
                format!("  `{}`. But this run cannot take that {instead}", line.trim())
            } else {
                format!("{line}\nThis run cannot take {flag} {instead}")
            };
        }
        if !self.has_several_classes || self.given.is_some() {
            return line.into();
        }
        if is_command_line {
            self.advised = Some(class.into());
        }
        format!("{}--class {class} {}", &line[..start], &line[start..])
    }
}

/// Rewrites advice about `class`, so that its flags can be added to this run's.
pub(super) fn adapt(class: &str, advice: &str) -> String {
    let mut scope = SCOPE.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(scope) = scope.as_mut() else { return advice.into() };
    advice.lines().map(|line| scope.adapt_line(class, line)).collect::<Vec<_>>().join("\n")
}

/// Where `line` has exactly this flag, and not a longer one.
fn find_flag(line: &str, flag: &str) -> Option<usize> {
    line.match_indices(flag)
        .map(|(start, _)| start)
        .find(|start| !line[start + flag.len()..].starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::options::Options;
    use crate::dev::spec::LocalSpec;

    const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/triage/engine.yaml");

    /// Whether the triage example, which has two classes, starts with these further flags.
    fn runs(flags: &str) -> bool {
        let words = shlex::split(flags).unwrap();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let options =
            Options::of(&[&["-f", MANIFEST, "--run=rules=a", "--run=model=b"], &words[..]].concat());
        options.is_ok_and(|options| LocalSpec::of(&options, None, |_| {}).is_ok())
    }

    #[test]
    fn each_advised_flag_runs_with_several_classes() {
        for flags in [
            "--deterministic python --digest-ignore '/took' --reset",
            "--first-pod --reset",
            "--state-check /all",
            "--state-check-ignore '/took'",
            "--state-in-dir",
            "--store-header Cookie",
        ] {
            let adapted = Scope::new(2, false, None).adapt_line("model", &format!("  {flags}"));
            assert!(!runs(flags) && runs(&adapted), "{adapted}");
            let inline = Scope::new(2, false, None).adapt_line("model", &format!("Otherwise pass {flags}"));
            assert!(runs(inline.strip_prefix("Otherwise pass ").unwrap()), "{inline}");
        }
    }

    #[test]
    fn a_second_class_and_a_manifests_rules_get_fields_in_place_of_flags() {
        let mut scope = Scope::new(2, false, None);
        assert_eq!(scope.adapt_line("a", "  --first-pod"), "  --class a --first-pod");
        assert_eq!(
            scope.adapt_line("b", "  --state-check-ignore /a"),
            "  `--state-check-ignore /a`. But this run cannot take that for class b, so set its \
             app.stateCheckIgnore in the manifest instead."
        );
        assert!(scope.adapt_line("a", "  --replicate 'GET /a' --reset").contains("set its replicate.rules"));

        let mut given = Scope::new(2, false, Some("a".into()));
        assert_eq!(given.adapt_line("a", "  --first-pod"), "  --first-pod");
        assert!(given.adapt_line("b", "Pass --state-check PATH.").contains("set its app.stateCheck in"));
    }

    #[test]
    fn the_advice_for_an_only_class_is_unchanged() {
        for line in ["  --replicate 'GET /a' --reset", "  --deterministic node", "no flag"] {
            assert_eq!(Scope::new(1, true, None).adapt_line("app", line), line);
        }
    }
}
