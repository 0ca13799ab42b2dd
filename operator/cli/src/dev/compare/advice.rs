//! Chooses the flags that would remove a difference, from what its values look like. No I/O.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use decree_sidecar::mask;
use decree_wire::hook::Runtime;
use regex::Regex;

use crate::dev::hook;
use crate::render::compare::difference::{Difference, Place, with_wildcards};
use crate::render::compare::response::Response;

/// More fields than this are hardly noise.
const MAX_IGNORED_FIELDS: usize = 8;
/// Only the start of a large value is examined.
const MAX_EXAMINED_WORDS: usize = 10_000;
const DURATION_NAME: &str = r"(?x) (?i:duration|elapsed|latency|performance|timing|timer|took|uptime)
    | (?i:(exec|process|query|response|run)[a-z_]*time) | [/_](ms|us|ns|millis)$ | [a-z](Ms|Millis)$";
/// The last segment of a pointer to an ID or to a model's answer, whatever its parents and its value suggest.
const RESULT_NAME: &str = r"(?x) [a-z](Id|ID)s?(/\*)*$ | (?i:predicted|estimated|forecast)[^/]*(/\*)*$ | ^(/\*)+$
    | (?i:[/_-](id|uuid|key|answer|content|text|completion|output|reply|result|score)s?)(/\*)*$";
/// Parts of the `Server` headers of the servers that the Python hook supports.
const PYTHON_SERVERS: [&str; 6] = ["python", "gunicorn", "uvicorn", "waitress", "hypercorn", "daphne"];
const RECORD_CALLS: &str =
    "If the values come from a model or another service, record its calls with --upstream and --record.";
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
    /// The runtime has a hook, but that does not see the requests of the server on the application's port.
    Bypassed(Runtime),
    Unavailable,
}

impl Hook {
    /// Takes into account which server sent `responses`. A Python or Node process may leave its port to native code.
    pub(super) fn for_server_of(self, responses: &[Response]) -> Self {
        let is_python = |response: &Response| {
            let server = response.header("server").unwrap_or_default().to_ascii_lowercase();
            // Apache lists its modules, such as `mod_wsgi/5.0 Python/3.12`.
            PYTHON_SERVERS.iter().any(|name| server.contains(name)) && !server.starts_with("apache")
        };
        // `node:http` does not name itself, but its native replacement does.
        let is_native = |response: &Response| response.header("uwebsockets").is_some();
        match self {
            Self::Off(Runtime::Python) if !responses.iter().any(is_python) => Self::Bypassed(Runtime::Python),
            Self::Off(runtime) if responses.iter().any(is_native) => Self::Bypassed(runtime),
            other => other,
        }
    }
}

/// Says what causes the differences and what to do. Flags are on a line of their own, quoted for a shell.
///
/// Only durations are ever left out. Ignoring an ID, an answer or a whole body would hide that the states differ.
pub(super) fn advise(source: Source, differences: &[Difference], hook: Hook) -> String {
    let (durations, others): (Vec<_>, Vec<_>) = differences.iter().partition(|found| is_duration(found));
    let ignore = ignore_flags(source, &durations);
    if others.is_empty() {
        return about_durations(source, ignore);
    }
    let use_headers =
        "must take the time and random numbers from the request headers decree-time and decree-seed.";
    match hook {
        Hook::Off(runtime) => {
            let cause = match others.iter().any(|found| looks_generated(found)) {
                true => {
                    "Otherwise they look like IDs, times or random numbers. To make them equal in every copy,"
                }
                false => "If it uses the clock or random numbers,",
            };
            let ignore = ignore.map(|flags| format!(" {flags}")).unwrap_or_default();
            let flags = format!("{}{ignore} --reset", hook::flag(runtime));
            format!("The application is not deterministic. {RECORD_CALLS} {cause} {}", run_again(&flags))
        }
        Hook::On => format!(
            "The application is not deterministic, although the hook is on. The hook does not cover native code, \
             background jobs or values from start-up. {RECORD_CALLS}"
        ),
        Hook::Bypassed(runtime) => format!(
            "The application is not deterministic. It runs on {runtime}, but its response headers name no server that \
             the hook supports. If native code serves its port, it {use_headers} {RECORD_CALLS}"
        ),
        Hook::Unavailable => format!(
            "The application is not deterministic. Decree has hooks only in Python, Node and Java, so this program \
             {use_headers} {RECORD_CALLS}"
        ),
    }
}

/// Whether state that commands share could cause the difference.
pub(super) fn may_depend_on_order(found: &Difference) -> bool {
    !is_duration(found)
}

/// Whether that is also the likeliest cause, as for a small number.
pub(super) fn suggests_shared_state(found: &Difference) -> bool {
    may_depend_on_order(found) && !looks_generated(found)
}

fn about_durations(source: Source, ignore: Option<String>) -> String {
    let cause = "The application reports how long it took, which differs between copies.";
    // Earlier commands keep their settings, so their replay would differ again.
    let reset = if source == Source::Command { " --reset" } else { "" };
    match (source, ignore) {
        (_, Some(flags)) => format!("{cause} To leave that out, {}", run_again(&format!("{flags}{reset}"))),
        (Source::StateCheck, None) => format!("{cause} Leave out those fields with --state-check-ignore."),
        (_, None) => format!("{cause} Leave out those fields with --digest-ignore."),
    }
}

fn run_again(flags: &str) -> String {
    let note = if flags.ends_with("--reset") { ". --reset deletes the log, so pass it once" } else { "" };
    format!("run decree dev again with these flags{note}:\n  {flags}")
}

/// The flags that leave out all of `differences`, if there are such.
fn ignore_flags(source: Source, differences: &[&Difference]) -> Option<String> {
    let name = if source == Source::StateCheck { "--state-check-ignore" } else { "--digest-ignore" };
    let flag = |found: &&Difference| match found.place.generalized() {
        Place::Field(pointer) if !pointer.contains(char::is_control) => {
            Some(format!("{name} '{}'", pointer.replace('\'', r"'\''")))
        }
        _ => None,
    };
    let flags: BTreeSet<_> = differences.iter().map(flag).collect::<Option<_>>()?;
    let is_useful = (1..=MAX_IGNORED_FIELDS).contains(&flags.len());
    is_useful.then(|| Vec::from_iter(flags).join(" "))
}

fn is_duration(Difference { place, values }: &Difference) -> bool {
    static NAME: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(DURATION_NAME).ok());
    static VALUE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(DURATION_VALUE).ok());
    static RESULT: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(RESULT_NAME).ok());
    let Place::Field(pointer) = place else { return false };
    if matches(&RESULT, &with_wildcards(pointer)) {
        return false;
    }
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
    fn a_counter_suggests_shared_state_but_a_time_or_a_duration_does_not() {
        assert!(suggests_shared_state(&field("/id", ["1", "2"])));
        assert!(!suggests_shared_state(&field("/at", ["1790000000", "1790000001"])));
        assert!(!suggests_shared_state(&field("/tookMs", ["1", "2"])));
    }

    #[test]
    fn the_hook_is_advised_for_generated_values_and_a_duration_is_ignored() {
        let id = field("/created_ms", ["1790000000001", "1790000000002"]);
        let took = field("/rows/3/tookMs", ["1", "2"]);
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
        assert_eq!(flags(Source::StateCheck, &duration, PYTHON), r"--state-check-ignore '/it'\''s'");
    }

    #[test]
    fn an_id_an_answer_or_a_whole_body_is_never_to_be_ignored() {
        let whole = |place| Difference { place, values: vec!["1".into(), "2".into()] };
        for found in [
            field("/id", ["0.1", "0.2"]),
            field("/timers/0/id", ["17", "4"]),
            field("/timerId", ["17", "4"]),
            field("/choices/0/message/content", [r#""Yes""#, r#""No""#]),
            field("/answer", [r#""5 s""#, r#""7 s""#]),
            field("/predicted_duration", ["17", "4"]),
            field("/0", [r#""5s""#, r#""7s""#]),
            whole(Place::Body),
            whole(Place::Status),
        ] {
            for hook in [PYTHON, Hook::On, Hook::Bypassed(Runtime::Python), Hook::Unavailable] {
                for source in [Source::Command, Source::Read, Source::StateCheck] {
                    let advice = advise(source, std::slice::from_ref(&found), hook);
                    assert!(
                        !advice.contains("digest")
                            && !advice.contains("-ignore")
                            && advice.contains("--record"),
                        "{found:?}: {advice}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_hook_is_advised_only_if_it_is_off_and_would_see_the_requests() {
        let node = Hook::Off(Runtime::Node);
        for (hook, (name, value), is_advised) in [
            (PYTHON, ("server", "uvicorn"), true),
            (PYTHON, ("server", "WSGIServer/0.2 CPython/3.12.1"), true),
            (PYTHON, ("server", "granian"), false),
            (PYTHON, ("server", "Apache/2.4 mod_wsgi/5.0 Python/3.12"), false),
            (PYTHON, ("content-type", "application/json"), false),
            (node, ("content-type", "application/json"), true),
            (node, ("uwebsockets", "20"), false),
            (Hook::On, ("server", "uvicorn"), false),
            (Hook::Unavailable, ("server", "uvicorn"), false),
        ] {
            let responses = [Response { headers: vec![(name.into(), value.into())], ..Response::default() }];
            let advice =
                advise(Source::Command, &[field("/id", ["0.1", "0.2"])], hook.for_server_of(&responses));
            assert_eq!(advice.contains("--deterministic"), is_advised, "{hook:?}, {value}: {advice}");
        }
    }
}
