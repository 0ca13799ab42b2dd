//! Chooses the flags that would remove a difference, from what its values look like. No I/O.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use decree_wire::hook::Runtime;
use regex::Regex;

use super::cause::{Evidence, Trial};
use super::pattern::{Pattern, looks_generated, matches};
use crate::dev::hook;
use crate::render::compare::difference::{Difference, Place, with_wildcards};
use crate::render::compare::response::Response;

/// More fields than this are hardly noise.
const MAX_IGNORED_FIELDS: usize = 8;
const DURATION_NAME: &str = r"(?x) (?i:duration|elapsed|latency|performance|timing|timer|took|uptime)
    | (?i:(exec|process|query|response|run)[a-z_]*time) | [/_](ms|us|ns|millis)$ | [a-z](Ms|Millis)$";
/// The last segment of a pointer to an ID or to a model's answer, whatever its parents and its value suggest.
const RESULT_NAME: &str = r"(?x) [a-z](Id|ID)s?(/\*)*$ | (?i:predicted|estimated|forecast)[^/]*(/\*)*$ | ^(/\*)+$
    | (?i:[/_-](id|uuid|key|answer|content|text|completion|output|reply|result|score)s?)(/\*)*$";
/// Parts of the `Server` headers of the servers that the Python hook supports.
const PYTHON_SERVERS: [&str; 6] = ["python", "gunicorn", "uvicorn", "waitress", "hypercorn", "daphne"];
const ETAGS: &str = "A precondition such as If-Match holds in only some copies. ETags and Last-Modified often come from \
    a file's modification time or inode, which differ between copies, also under the hook. Derive the ETag from the \
    content, or from a version number that commands store.";
const DURATIONS: &str = "The application reports how long it took, which differs between copies.";
const DURATION_VALUE: &str = r#"^"[0-9.]+ ?(ns|µs|us|ms|s)"$"#;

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

/// How likely a wrong key is the cause of a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    Possible,
    Likely,
}

/// What is known about the order in which the copies applied commands with different keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Overlap {
    /// The index of the values of the copy that applied such commands in reverse order.
    pub(super) reordering: Option<usize>,
    /// The differing command is one of them. Any other copy may then have applied them in either order too.
    pub(super) has_overlapped: bool,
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
pub(super) fn advise(source: Source, differences: &[Difference], hook: Hook, evidence: &Evidence) -> String {
    let (durations, others): (Vec<_>, Vec<_>) = differences.iter().partition(|found| is_duration(found));
    let can_ignore = source == Source::StateCheck || !evidence.has_apply;
    let ignore = ignore_flags(source, &durations).filter(|_| can_ignore);
    if others.is_empty() && !can_ignore {
        return format!("{DURATIONS} Remove that from its responses, or set the class's digest to Status.");
    }
    if others.is_empty() {
        return about_durations(source, ignore);
    }
    if others.iter().any(|found| is_failed_precondition(found)) {
        return ETAGS.into();
    }
    let pattern = Pattern::of(&others);
    let use_headers =
        "must take the time and random numbers from the request headers decree-time and decree-seed.";
    let record_calls = evidence.about_calls();
    let fact = if evidence.trial == Trial::Replay {
        "The application is not deterministic: its copies agreed live, but a replay runs later and faster."
    } else {
        "The application is not deterministic."
    };
    match (name_cause(pattern, hook, evidence), hook) {
        (Some(cause), _) => cause,
        (None, Hook::Off(runtime)) => {
            let cause = if pattern == Pattern::Other {
                "If it uses the clock or random numbers,"
            } else {
                "Otherwise they look like IDs, times or random numbers. To make them equal in every copy,"
            };
            let ignore = ignore.map(|flags| format!(" {flags}")).unwrap_or_default();
            let flags = format!("{}{ignore} --reset", hook::flag(runtime));
            format!("{fact} {record_calls} {cause} {}", run_again(&flags))
        }
        (None, Hook::Bypassed(runtime)) => format!(
            "{fact} It runs on {runtime}, but its response headers name no server that the hook supports. If native \
             code serves its port, it {use_headers} {record_calls}"
        ),
        (None, Hook::On | Hook::Unavailable) => format!(
            "{fact} Decree has hooks only in Python, Node and Java, so this program {use_headers} {record_calls}"
        ),
    }
}

/// Like [`Evidence::explain`], but a hook that is off comes before a race, because it is likelier and quick to try.
pub(super) fn name_cause(pattern: Pattern, hook: Hook, evidence: &Evidence) -> Option<String> {
    match hook {
        Hook::Off(runtime) if evidence.suggests_race(pattern) => Some(format!(
            "The hook is off, so the clock, random numbers and the order of parallel results differ between copies. \
             Before you look for a race, {}",
            run_again(&format!("{} --reset", hook::flag(runtime)))
        )),
        _ => evidence.explain(pattern),
    }
}

/// How well the differences fit state that commands with different keys share.
pub(super) fn suspect_key(differences: &[Difference], overlap: Overlap, hook: Hook) -> Suspicion {
    let Overlap { reordering, has_overlapped } = overlap;
    let others: Vec<_> = differences.iter().filter(|found| !is_duration(found)).collect();
    let plain: Vec<_> = others.iter().filter(|found| !looks_generated(found)).collect();
    let is_only_outlier = |found: &Difference| {
        let in_order = found.values.iter().enumerate().filter(|(index, _)| Some(*index) != reordering);
        in_order.map(|(_, value)| value).collect::<BTreeSet<_>>().len() == 1
    };
    let fits_reordering = plain.iter().all(|found| is_only_outlier(found));
    match Pattern::of(&others) {
        // A race or a processor has the same effect, but in any copy.
        Pattern::Reordered | Pattern::Rounding
            if has_overlapped || others.iter().all(|found| is_only_outlier(found)) =>
        {
            Suspicion::Possible
        }
        Pattern::Reordered | Pattern::Rounding | Pattern::ServerError => Suspicion::None,
        _ if plain.is_empty() => Suspicion::None,
        // With the hook, a command's generated values do not depend on its place in the order.
        Pattern::Generated if matches!(hook, Hook::On) && (has_overlapped || fits_reordering) => {
            Suspicion::Possible
        }
        Pattern::Generated if matches!(hook, Hook::On) => Suspicion::None,
        Pattern::Other if has_overlapped => Suspicion::Likely,
        _ if fits_reordering => Suspicion::Likely,
        _ => Suspicion::Possible,
    }
}

fn is_failed_precondition(found: &Difference) -> bool {
    found.place == Place::Status && found.values.iter().any(|status| status == "412")
}

fn about_durations(source: Source, ignore: Option<String>) -> String {
    // Earlier commands keep their settings, so their replay would differ again.
    let reset = if source == Source::Command { " --reset" } else { "" };
    match (source, ignore) {
        (_, Some(flags)) => {
            format!("{DURATIONS} To leave that out, {}", run_again(&format!("{flags}{reset}")))
        }
        (Source::StateCheck, None) => {
            format!("{DURATIONS} Leave out those fields with --state-check-ignore.")
        }
        (_, None) => format!("{DURATIONS} Leave out those fields with --digest-ignore."),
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
        Place::Field(pointer) => quoted_flag(name, &pointer),
        _ => None,
    };
    let flags: BTreeSet<_> = differences.iter().map(flag).collect::<Option<_>>()?;
    let is_useful = (1..=MAX_IGNORED_FIELDS).contains(&flags.len());
    is_useful.then(|| Vec::from_iter(flags).join(" "))
}

/// A flag and its value for a shell, unless the value cannot be printed.
pub(super) fn quoted_flag(name: &str, value: &str) -> Option<String> {
    (!value.contains(char::is_control)).then(|| format!("{name} '{}'", value.replace('\'', r"'\''")))
}

pub(super) fn is_duration(Difference { place, values }: &Difference) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    const PYTHON: Hook = Hook::Off(Runtime::Python);
    const EARLIER_SWAP: Overlap = Overlap { reordering: Some(2), has_overlapped: false };
    const OVERLAPPED: Overlap = Overlap { has_overlapped: true, ..EARLIER_SWAP };

    fn field<const COPIES: usize>(pointer: &str, values: [&str; COPIES]) -> Difference {
        Difference { place: Place::Field(pointer.into()), values: values.map(Into::into).into() }
    }

    /// The advice about live copies of an engine without upstreams.
    fn advise(source: Source, differences: &[Difference], hook: Hook) -> String {
        let generator = matches!(hook, Hook::On).then_some(4);
        super::advise(source, differences, hook, &Evidence { generator, ..Evidence::default() })
    }

    fn flags(source: Source, differences: &[Difference], hook: Hook) -> String {
        advise(source, differences, hook).split_once("\n  ").unwrap_or_default().1.to_owned()
    }

    #[test]
    fn a_precondition_that_fails_in_some_copies_names_etags() {
        let statuses =
            |values: [&str; 3]| [Difference { place: Place::Status, values: values.map(Into::into).into() }];
        for hook in [Hook::On, PYTHON, Hook::Unavailable] {
            assert_eq!(advise(Source::Command, &statuses(["204", "412", "412"]), hook), ETAGS);
            assert_ne!(advise(Source::Command, &statuses(["204", "409", "409"]), hook), ETAGS);
        }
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
    fn an_earlier_swap_is_blamed_only_for_plain_values_that_differ_in_the_reordering_copy() {
        let times = ["1790000000", "1790000000", "1790000001"];
        let ids = ["0b9e6c1e", "0b9e6c1e", "7d1f0a44"];
        for (fields, expected) in [
            (&[("/id", ["1", "1", "2"])][..], Suspicion::Likely),
            (&[("/id", ["1", "2", "2"])], Suspicion::Possible),
            (&[("/0", ["a", "a", "b"]), ("/1", ["b", "b", "a"])], Suspicion::Possible),
            (&[("/0", ["a", "b", "b"]), ("/1", ["b", "a", "a"])], Suspicion::None),
            (&[("/id", ids)], Suspicion::None),
            (&[("/id", ids), ("/n", ["1", "1", "2"])], Suspicion::Possible),
            (&[("/at", times)], Suspicion::None),
            (&[("/tookMs", ["1", "1", "2"])], Suspicion::None),
        ] {
            let differences: Vec<_> =
                fields.iter().map(|(pointer, values)| field(pointer, *values)).collect();
            assert_eq!(suspect_key(&differences, EARLIER_SWAP, Hook::On), expected, "{fields:?}");
        }
    }

    #[test]
    fn the_key_of_commands_that_overlapped_is_suspected_whichever_copies_differ() {
        let ids = ["0b9e6c1e", "7d1f0a44", "53f74c0b"];
        for (fields, expected) in [
            (&[("/n", ["1", "1", "2"])][..], Suspicion::Likely),
            (&[("/n", ["1", "2", "2"])], Suspicion::Likely),
            (&[("/n", ["2", "1", "2"])], Suspicion::Likely),
            (&[("/n", ["1", "2", "3"])], Suspicion::Likely),
            (&[("/0", ["a", "b", "b"]), ("/1", ["b", "a", "a"])], Suspicion::Possible),
            (&[("/id", ids), ("/n", ["1", "2", "2"])], Suspicion::Possible),
            (&[("/id", ids)], Suspicion::None),
            (&[("/tookMs", ["1", "2", "2"])], Suspicion::None),
        ] {
            let differences: Vec<_> =
                fields.iter().map(|(pointer, values)| field(pointer, *values)).collect();
            for hook in [Hook::On, PYTHON] {
                assert_eq!(suspect_key(&differences, OVERLAPPED, hook), expected, "{fields:?}");
            }
        }
    }

    #[test]
    fn a_server_error_in_one_copy_is_not_blamed_on_the_key() {
        let failed =
            [Difference { place: Place::Status, values: ["200", "200", "500"].map(Into::into).into() }];
        assert_eq!(suspect_key(&failed, OVERLAPPED, Hook::On), Suspicion::None);
        assert!(advise(Source::Command, &failed, Hook::On).contains("Only some copies failed"));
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
    fn a_class_with_apply_is_not_advised_a_flag_for_rules() {
        let evidence = Evidence { has_apply: true, ..Evidence::default() };
        let found = [field("/tookMs", ["1", "2"]), field("/id", ["0.1", "0.2"])];
        for differences in [&found[..1], &found[..]] {
            let advice = super::advise(Source::Command, differences, PYTHON, &evidence);
            assert!(!advice.contains("--digest-ignore"), "{advice}");
        }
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

    #[test]
    fn a_hook_that_is_off_is_advised_before_a_race() {
        let swapped = [field("/0", ["a", "b"]), field("/1", ["b", "a"])];
        assert_eq!(flags(Source::Command, &swapped, PYTHON), "--deterministic python --reset");
        for hook in [Hook::On, Hook::Unavailable] {
            assert!(advise(Source::Command, &swapped, hook).contains("That suggests a race"));
        }
        let paused = Evidence { trial: Trial::Paused, ..Evidence::default() };
        assert!(name_cause(Pattern::Unknown, PYTHON, &paused).unwrap().contains("--deterministic python"));
    }
}
