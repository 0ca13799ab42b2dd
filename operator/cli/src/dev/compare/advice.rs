//! Chooses the flags that would remove a difference, from what its values look like. No I/O.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use decree_sidecar::mask;
use decree_wire::hook::Runtime;
use regex::Regex;

use super::difference::{Difference, Place};
use crate::dev::hook;

/// More fields than this are hardly noise.
const MAX_IGNORED_FIELDS: usize = 8;
/// Only the start of a large value is examined.
const MAX_EXAMINED_WORDS: usize = 10_000;
const DURATION_NAME: &str = r"(?x) (?i:duration|elapsed|latency|performance|timing|timer|took|uptime)
    | (?i:(exec|process|query|response|run)[a-z_]*time) | [/_](ms|us|ns|millis)$ | [a-z](Ms|Millis)$";
const DURATION_VALUE: &str = r#"^"[0-9.]+ ?(ns|µs|us|ms|s)"$"#;
/// A fraction, a long number, a time of day, or a word that is long or mixes letters with digits.
const GENERATED_WORD: &str = r"[0-9]\.[0-9]|[0-9]{5}|[0-9]:[0-9]{2}|[[:word:]-]{16}|[0-9][a-zA-Z][[:word:]-]{4}|[[:word:]-]{4}[a-zA-Z][0-9]";

/// What was compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Command,
    Read,
    StateCheck,
}

/// Whether the application has a hook.
#[derive(Clone, Copy, Debug)]
pub(super) enum Hook {
    On,
    Off(Runtime),
    Unavailable,
}

/// Says what causes the differences and what to do. Flags are on a line of their own, quoted for a shell.
pub(super) fn advise(source: Source, differences: &[Difference], hook: Hook) -> String {
    let (durations, others): (Vec<_>, Vec<_>) = differences.iter().partition(|found| is_duration(found));
    let is_generated = others.iter().any(|found| looks_generated(found));
    let ignore_durations = ignore_flags(source, &durations);
    let ignore_all = ignore_flags(source, &differences.iter().collect::<Vec<_>>());
    // Earlier commands keep their settings, so their replay would differ again.
    let reset = if source == Source::Command { " --reset" } else { "" };
    let cause = match hook {
        _ if others.is_empty() => "The application reports how long it took, which differs between copies.".into(),
        Hook::Off(runtime) => {
            let cause = match is_generated {
                true => "The values look like IDs, times or random numbers. To make them equal in every copy,",
                false => "If it uses the clock or random numbers,",
            };
            let ignore = ignore_durations.map(|flags| format!(" {flags}")).unwrap_or_default();
            let flags = format!("{}{ignore} --reset", hook::flag(runtime));
            return format!("The application is not deterministic. {cause} {}", run_again(&flags));
        }
        Hook::On => "The application is not deterministic, although the hook is on. The hook does not cover native \
                     code, background jobs, other services or values from start-up."
            .to_owned(),
        Hook::Unavailable => "The application is not deterministic. Decree can replace the clock and random numbers \
                              only in Python and Node, so this program must take them from the request headers \
                              decree-time and decree-seed."
            .to_owned(),
    };
    // Ignoring an ID, or a result that follows from the state, would only hide the divergence.
    let condition =
        if others.is_empty() { "To leave that out," } else { "If the difference is not in its state," };
    let only_body = differences.iter().all(|found| found.place != Place::Status);
    match (source, ignore_all) {
        (_, Some(flags)) => format!("{cause} {condition} {}", run_again(&format!("{flags}{reset}"))),
        (Source::Command, None) if only_body => {
            format!(
                "{cause} {condition} set digest: Status in the manifest, or {}",
                run_again("--digest Status --reset")
            )
        }
        (Source::StateCheck, None) if others.is_empty() => {
            format!("{cause} Check a path that leaves that out.")
        }
        _ => cause,
    }
}

fn run_again(flags: &str) -> String {
    let note = if flags.ends_with("--reset") { ". --reset deletes the log, so pass it once" } else { "" };
    format!("run decree dev again with these flags{note}:\n  {flags}")
}

/// The flags that leave out all of `differences`, if there are such. A state check always covers the whole body.
fn ignore_flags(source: Source, differences: &[&Difference]) -> Option<String> {
    let flag = |found: &&Difference| match found.place.generalized() {
        Place::Field(pointer) if !pointer.contains(char::is_control) => {
            Some(format!("--digest-ignore '{}'", pointer.replace('\'', r"'\''")))
        }
        _ => None,
    };
    let flags: BTreeSet<_> = differences.iter().map(flag).collect::<Option<_>>()?;
    let is_useful = source != Source::StateCheck && (1..=MAX_IGNORED_FIELDS).contains(&flags.len());
    is_useful.then(|| Vec::from_iter(flags).join(" "))
}

fn is_duration(Difference { place, values }: &Difference) -> bool {
    static NAME: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(DURATION_NAME).ok());
    static VALUE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(DURATION_VALUE).ok());
    let Place::Field(pointer) = place else { return false };
    // A larger number is a point in time, such as `created_ms`.
    let is_small = |value: &str| value.trim_matches('"').parse::<f64>().is_ok_and(|number| number < 1e9);
    values.iter().all(|value| matches(&VALUE, value) || matches(&NAME, pointer) && is_small(value))
}

fn looks_generated(found: &Difference) -> bool {
    static WORD: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(GENERATED_WORD).ok());
    let words = |value: &String| -> BTreeSet<String> {
        let words =
            value.split(|character: char| !character.is_alphanumeric() && !"-_.:<".contains(character));
        words.take(MAX_EXAMINED_WORDS).map(str::to_owned).collect()
    };
    let words: Vec<_> = found.values.iter().map(words).collect();
    let mut differing = words.windows(2).flat_map(|pair| pair[0].symmetric_difference(&pair[1]));
    differing.any(|word| word.contains(mask::HIDDEN) || matches(&WORD, word))
}

fn matches(pattern: &Option<Regex>, text: &str) -> bool {
    pattern.as_ref().is_some_and(|pattern| pattern.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PYTHON: Hook = Hook::Off(Runtime::Python);

    fn field(pointer: &str, values: [&str; 2]) -> Difference {
        Difference { place: Place::Field(pointer.into()), values: values.map(Into::into).into() }
    }

    fn flags(source: Source, differences: &[Difference], hook: Hook) -> String {
        advise(source, differences, hook).split_once("\n  ").unwrap_or_default().1.to_owned()
    }

    #[test]
    fn ids_times_and_random_numbers_are_recognized() {
        for values in [
            [r#""0b9e6c1e-53f7-4c0b-9d0e""#, r#""7d1f0a44-1c2b-4e55-8a11""#],
            [r#""2026-01-01T10:00:01Z""#, r#""2026-01-01T10:00:02Z""#],
            ["1790000000", "1790000001"],
            ["0.65", "0.81"],
            ["id=<hidden:abcdef>", "id=<hidden:fedcba>"],
        ] {
            assert!(looks_generated(&field("/a", values)), "{values:?}");
        }
        for values in
            [["true", "false"], ["992", "4"], [r#"["0b9e6c1e-53f7-4c0b",1]"#, r#"["0b9e6c1e-53f7-4c0b"]"#]]
        {
            assert!(!looks_generated(&field("/a", values)), "{values:?}");
        }
    }

    #[test]
    fn the_hook_is_advised_for_generated_values_and_a_duration_is_ignored() {
        let (id, took) =
            (field("/created_ms", ["1790000000001", "1790000000002"]), field("/rows/3/tookMs", ["1", "2"]));
        assert_eq!(
            flags(Source::Read, std::slice::from_ref(&id), Hook::Off(Runtime::Node)),
            "--deterministic node --reset"
        );
        assert_eq!(
            flags(Source::Command, &[id, took], PYTHON),
            "--deterministic python --digest-ignore '/rows/*/tookMs' --reset"
        );
        let duration = [field("/it's", [r#""81.2µs""#, r#""1.1ms""#])];
        assert_eq!(flags(Source::Command, &duration, PYTHON), r"--digest-ignore '/it'\''s' --reset");
        assert_eq!(flags(Source::Read, &duration, Hook::Unavailable), r"--digest-ignore '/it'\''s'");
        assert_eq!(flags(Source::StateCheck, &duration, PYTHON), "");
    }

    #[test]
    fn the_hook_is_not_advised_if_it_is_on_or_does_not_exist() {
        let id = [field("/id", ["0.1", "0.2"])];
        assert_eq!(flags(Source::Command, &id, Hook::On), "--digest-ignore '/id' --reset");
        let advice = advise(Source::Command, &id, Hook::Unavailable);
        assert!(
            advice.contains("only in Python and Node") && !advice.contains("--deterministic"),
            "{advice}"
        );
        let other = |place| [Difference { place, values: vec!["1".into(), "2".into()] }];
        assert_eq!(flags(Source::Command, &other(Place::Body), Hook::On), "--digest Status --reset");
        assert_eq!(flags(Source::Command, &other(Place::Status), Hook::On), "");
    }
}
