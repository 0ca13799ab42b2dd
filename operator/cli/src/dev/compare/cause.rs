//! Names the likely cause of a difference, from when it appeared, its pattern and the class's settings. No I/O.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::LazyLock;

use decree_wire::direct_call::{DirectCall, Kind};
use decree_wire::hook::{Capability, DEFAULT_GENERATOR};
use regex::Regex;

use super::pattern::{Pattern, matches};
use crate::render::compare::difference::Difference;

/// The first generator with a stream for each function, ordered results and short waits that leave the clock alone.
pub(super) const STABLE_GENERATOR: u32 = Capability::StableValues.first_generator();

const RACE: &str = "a race: parallel work within one command finishes in any order";
const UNCOVERED: &str = "The hook does not cover native code, background jobs or values from start-up.";
const ROUNDING: &str = "The numbers are nearly equal. Floating-point results depend on the processor, the number of \
    threads and the order of a sum, and digests allow no difference. Run the model once through enrich \
    (docs/how-to/upstreams.md#enrich-requests). Or fix its number of threads, and keep the pods on one kind of \
    processor with node affinity.";
const STORED_PATH: &str = "The values contain the path of {dir}, which differs between local copies. Pods mount their \
    volumes at one path, so they would agree on it. To compare the copies here, use paths relative to {dir}.";
const STACK_TRACE: &str = "The copies differ in a stack trace, which depends on each copy's paths and timing. Leave stack \
    traces out of responses and stored data. Express and many other Node frameworks do so with NODE_ENV=production.";
/// A frame from Node or Java, or the start of Python's trace. JSON and HTML escape the white space.
const STACK_FRAME: &str =
    r"(?x) (\s|\\t|&nbsp;)at\x20[^\n]*?[a-z>]:\d+(:\d+|\)) | Traceback\x20\(most\x20recent";
/// Why a replay can differ from copies that agreed live.
pub(in crate::dev) const REPLAY_CAUSES: &str = "It runs later and faster, and has no reads. Look for use of the real \
    clock, for state that a read created, and for a background timer that changes the state. Replace such a timer with \
    one of the engine's schedules.";

/// What the last copy did before the comparison. Each trial follows only if the earlier ones found no difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Trial {
    /// It applied the commands together with the other copies.
    #[default]
    Live,
    /// It replayed them in a new process.
    Replay,
    /// It replayed them while its process was paused at random.
    Paused,
    /// It restored the snapshot at this position in a new process, and replayed the rest.
    Restored(u64),
}

/// What is known about a difference besides its values.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) trial: Trial,
    /// Set if the hook is on.
    pub(super) generator: Option<u32>,
    pub(super) has_keys: bool,
    /// Snapshots have only the files in `{dir}`.
    pub(super) has_volume: bool,
    /// The class has `apply`, whose responses are compared whole.
    pub(super) has_apply: bool,
    /// The upstreams whose calls are recorded.
    pub(super) recorded: Vec<String>,
    /// The upstreams whose calls are not recorded.
    pub(super) unrecorded: Vec<String>,
    /// Each copy's direct calls so far.
    pub(super) direct_calls: Vec<Rc<RefCell<Vec<DirectCall>>>>,
    /// The path of each copy's `{dir}`.
    pub(super) directories: Vec<String>,
}

impl Evidence {
    /// Names a stack trace that differs, or `{dir}` if some values are equal apart from its path.
    pub(super) fn explain_by_values(&self, differences: &[Difference]) -> Option<&'static str> {
        static FRAME: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(STACK_FRAME).ok());
        if differences.iter().any(|found| found.values.iter().all(|value| matches(&FRAME, value))) {
            return Some(STACK_TRACE);
        }
        let without_path = |value: &String| {
            self.directories.iter().fold(value.clone(), |text, path| text.replace(path, "{dir}"))
        };
        let is_path = |found: &Difference| {
            let mut differing = found.values.windows(2).filter(|pair| pair[0] != pair[1]).peekable();
            differing.peek().is_some()
                && differing.all(|pair| without_path(&pair[0]) == without_path(&pair[1]))
        };
        differences.iter().any(is_path).then_some(STORED_PATH)
    }

    /// Names a direct call, unless all of them only fetch credentials or downloads.
    pub(super) fn suspect_call(&self) -> Option<String> {
        let call = self
            .direct_calls
            .iter()
            .find_map(|calls| calls.borrow().iter().find(|call| call.kind() != Kind::Cached).cloned())?;
        Some(format!(
            "The first suspect is the direct call to {}, because each copy gets its own answer. Follow the advice of \
             DirectCall above before any other.",
            call.address()
        ))
    }

    /// Introduces a list of causes for which there is no evidence.
    fn unknown(&self) -> &'static str {
        if self.suspect_call().is_some() {
            "That call may not be the only cause."
        } else {
            "The cause is unknown."
        }
    }

    /// Whether [`Self::explain`] names a race.
    pub(super) fn suggests_race(&self, pattern: Pattern) -> bool {
        match (self.trial, pattern) {
            (Trial::Restored(_), _) | (_, Pattern::ServerError | Pattern::Rounding) => false,
            (trial, pattern) => trial == Trial::Paused || pattern == Pattern::Reordered,
        }
    }

    /// `None` if the likeliest cause is the real clock or real randomness, because the hook is off.
    pub(super) fn explain(&self, pattern: Pattern) -> Option<String> {
        let has_hook = self.generator.is_some();
        Some(match (self.trial, pattern) {
            (Trial::Restored(position), _) => self.after_restore(
                &format!(
                    "A replay was equal, but a copy that restored the snapshot at position {position} is not."
                ),
                pattern,
            ),
            (_, Pattern::ServerError) => self.about_server_errors(),
            (_, Pattern::Rounding) => ROUNDING.into(),
            (_, Pattern::Reordered) => format!(
                "The copies have the same values in another order. That suggests {RACE}. {} A hash table whose order \
                 differs between processes has the same effect.",
                self.about_order()
            ),
            (_, Pattern::Times) if has_hook => format!(
                "Only times differ, although the hook is on. Waits advance a command's clock, so code that polls or \
                 retries gets another time in each copy. {} {UNCOVERED}",
                self.remedy(
                    "leaves the clock alone during short waits",
                    "Read the time before the wait, or wait without a timeout."
                )
            ),
            (Trial::Paused, _) => format!(
                "A replay at full speed was equal, so the result depends on timing. Look for a timeout, for code that \
                 measures time, or for {RACE}. {}",
                self.about_order()
            ),
            _ if !has_hook => return None,
            (_, Pattern::Generated) => self.about_generated_values(),
            (Trial::Replay, _) => format!(
                "The copies agreed live, but a replay differs, although the hook is on. {REPLAY_CAUSES}"
            ),
            (Trial::Live, _) => format!(
                "The application is not deterministic, although the hook is on. {} Common ones are \
                 state that a read created in one copy, such as a session, and a background timer, which one of the \
                 engine's schedules can replace. {UNCOVERED} {}",
                self.unknown(),
                self.about_calls()
            ),
        })
    }

    /// Advises recording only those calls that are not recorded yet.
    pub(super) fn about_calls(&self) -> String {
        match (self.unrecorded.first(), self.recorded.first()) {
            _ if self.suspect_call().is_some() => String::new(),
            (None, _) if self.generator.is_some_and(|generator| Capability::AllCalls.is_in(generator)) => {
                "The hook records HTTP calls, but cannot see those of native code or of child processes."
                    .into()
            }
            (Some(name), _) => {
                format!("If the values come from upstream {name}, record its calls with --record {name}.")
            }
            // Without the hook, nothing shows whether the application uses the upstream.
            (None, Some(name)) if self.generator.is_none() => format!(
                "Upstream {name} records only the calls that the application sends to http://{{api}}/v1/upstreams/{name}, \
                 and copies that send different requests get different answers."
            ),
            (None, Some(_)) => {
                "Copies that send different requests to a recorded upstream get different answers.".into()
            }
            (None, None) => {
                "If the values come from a model or another service, record its calls with --upstream and \
                     --record."
                    .into()
            }
        }
    }

    /// `fact` says how a copy that restored a snapshot differs.
    pub(super) fn after_restore(&self, fact: &str, pattern: Pattern) -> String {
        if pattern == Pattern::Rounding {
            return format!("{fact} Check that the snapshot keeps every digit. {ROUNDING}");
        }
        let remedy = if self.has_volume {
            "It has only the files in {dir}, and nothing from memory, such as sessions, counters, reserved IDs or \
             buffered writes. Store those in files."
        } else {
            "Save and load everything that commands depend on, including counters and seeded generators."
        };
        let missing = format!("{remedy} Then run again with --reset, because the stored snapshots lack it.");
        // A shifted value that goes into a recorded call shows only as that call's failure.
        let may_be_shifted = matches!(pattern, Pattern::Generated | Pattern::ServerError | Pattern::Unknown);
        if self.generator.is_some() && may_be_shifted {
            format!(
                "{fact} A new process repeats one-time work, such as filling a cache, and that can shift a command's \
                 random values. {} Otherwise the snapshot lacks some state. {missing}",
                self.about_one_time_work()
            )
        } else {
            format!("{fact} The snapshot probably lacks some state. {missing}")
        }
    }

    fn about_server_errors(&self) -> String {
        let cause = "Only some copies failed. Their output above may show why, such as a timeout or a locked database.";
        if !self.recorded.is_empty() {
            format!(
                "{cause} A recorded call fails if its request differs between copies. {}",
                self.about_shifts()
            )
        } else if self.has_keys {
            format!("{cause} State that commands with different keys share can also cause that.")
        } else {
            cause.into()
        }
    }

    fn about_generated_values(&self) -> String {
        format!(
            "Generated values differ, although the hook is on. {} {UNCOVERED} {}",
            self.about_shifts(),
            self.about_calls()
        )
    }

    /// Lists what changes a command's values between copies that have applied the same commands.
    fn about_shifts(&self) -> String {
        // Without keys, all such copies do their one-time work in the same command.
        if self.has_keys {
            format!(
                "{} Look for one-time work, such as filling a cache, which each copy may do in \
                 another command even if the key is right. {}",
                self.unknown(),
                self.about_one_time_work()
            )
        } else {
            format!(
                "{} Look for a value that a read or start-up created, such as a session or a secret \
                 key. {}",
                self.unknown(),
                self.remedy(
                    "keeps most values equal if copies draw them in another order",
                    "Create such values in commands, or put them in the configuration."
                )
            )
        }
    }

    fn about_order(&self) -> String {
        self.remedy(
            "orders the results of thread pools and calls",
            "Collect its results in the order in which the work was started.",
        )
    }

    fn about_one_time_work(&self) -> String {
        self.remedy("gives each function its own random values", "Do such work at start-up.")
    }

    /// Advises the newer generator, which has this `effect`, or else a change to the application.
    fn remedy(&self, effect: &str, change: &str) -> String {
        if self.generator.is_some_and(|generator| !Capability::StableValues.is_in(generator)) {
            format!(
                "Generator {DEFAULT_GENERATOR} {effect}: set app.deterministic.generator to {DEFAULT_GENERATOR}, and \
                 run again with --reset."
            )
        } else {
            change.into()
        }
    }
}

/// The newest snapshot that a copy has restored, if exactly those that have restored it differ from the rest. `restored` and
/// `values` have an element for each copy.
pub(super) fn distinguishing_restore(restored: &[Option<u64>], values: &[String]) -> Option<u64> {
    let newest = restored.iter().copied().max().flatten();
    let copies: Vec<_> = restored.iter().map(|position| *position == newest).zip(values).collect();
    let mut pairs = copies.iter().flat_map(|left| copies.iter().map(move |right| (left, right)));
    let follows_restores = pairs.all(|(left, right)| (left.0 == right.0) == (left.1 == right.1));
    if follows_restores { newest } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::compare::difference::Place;

    #[test]
    fn a_restore_is_named_only_if_the_other_copies_agree() {
        let named = |restored: [Option<u64>; 3], values: [&str; 3]| {
            distinguishing_restore(&restored, &values.map(String::from))
        };
        assert_eq!(named([None, Some(7), None], ["1", "51", "1"]), Some(7));
        assert_eq!(named([Some(3), Some(7), Some(3)], ["1", "51", "1"]), Some(7));
        assert_eq!(named([None, Some(7), Some(3)], ["1", "51", "1"]), Some(7));
        assert_eq!(named([None, Some(7), None], ["1", "2", "3"]), None);
        assert_eq!(named([None, Some(7), None], ["51", "1", "1"]), None);
        assert_eq!(named([Some(7); 3], ["1", "51", "1"]), None);
    }

    const PATTERNS: [Pattern; 6] = [
        Pattern::Unknown,
        Pattern::ServerError,
        Pattern::Reordered,
        Pattern::Times,
        Pattern::Generated,
        Pattern::Other,
    ];
    const TRIALS: [Trial; 4] = [Trial::Live, Trial::Replay, Trial::Paused, Trial::Restored(7)];

    fn hooked(trial: Trial, generator: u32) -> Evidence {
        Evidence {
            trial,
            generator: Some(generator),
            has_keys: true,
            has_volume: false,
            recorded: vec!["llm".into()],
            ..Evidence::default()
        }
    }

    #[test]
    fn each_kind_of_difference_is_named_and_only_an_older_generator_is_to_be_replaced() {
        for (trial, pattern, cause) in [
            (Trial::Live, Pattern::Reordered, "a race"),
            (Trial::Live, Pattern::Generated, "one-time work"),
            (Trial::Replay, Pattern::Times, "Waits advance"),
            (Trial::Paused, Pattern::Other, "depends on timing"),
            (Trial::Live, Pattern::ServerError, "request differs"),
            (Trial::Restored(7), Pattern::Generated, "one-time work"),
            (Trial::Restored(7), Pattern::Unknown, "one-time work"),
        ] {
            for generator in [2, 3, 4, 5] {
                let advice = hooked(trial, generator).explain(pattern).unwrap();
                assert!(advice.contains(cause), "{advice}");
                assert_eq!(advice.contains("generator to 8"), generator < 4, "{advice}");
            }
        }
    }

    #[test]
    fn a_race_is_named_only_for_reordered_values_or_after_pauses() {
        for trial in TRIALS {
            for (pattern, has_keys) in
                PATTERNS.into_iter().flat_map(|pattern| [(pattern, false), (pattern, true)])
            {
                let advice = Evidence { has_keys, ..hooked(trial, 5) }.explain(pattern).unwrap();
                let has_evidence = pattern == Pattern::Reordered || trial == Trial::Paused;
                assert!(has_evidence || !advice.contains("race"), "{advice}");
            }
        }
    }

    #[test]
    fn timers_reads_and_memory_that_a_volume_lacks_are_named() {
        for trial in [Trial::Live, Trial::Replay] {
            let advice = hooked(trial, 5).explain(Pattern::Other).unwrap();
            assert!(
                ["a read created", "timer", "schedules"].iter().all(|cause| advice.contains(cause)),
                "{advice}"
            );
        }
        for has_volume in [false, true] {
            let evidence = Evidence { has_volume, ..hooked(Trial::Restored(7), 5) };
            assert_eq!(evidence.explain(Pattern::Other).unwrap().contains("nothing from memory"), has_volume);
        }
    }

    #[test]
    fn only_calls_that_are_not_recorded_are_to_be_recorded() {
        for trial in TRIALS {
            for pattern in PATTERNS {
                let advice = hooked(trial, 4).explain(pattern).unwrap();
                assert!(!advice.contains("--record"), "{advice}");
            }
        }
        let evidence = Evidence { unrecorded: vec!["search".into()], ..hooked(Trial::Live, 4) };
        assert!(evidence.explain(Pattern::Other).unwrap().contains("--record search"));
    }

    #[test]
    fn a_direct_call_is_suspected_unless_it_fetches_credentials() {
        for (host, is_suspect) in [("llm.example", true), ("sts.amazonaws.com", false)] {
            let call = DirectCall::parse(&format!("https {host} 443 POST /ask")).unwrap();
            let direct_calls = vec![Rc::default(), Rc::new(RefCell::new(vec![call]))];
            let evidence = Evidence { direct_calls, ..hooked(Trial::Live, 7) };
            assert_eq!(evidence.suspect_call().is_some_and(|text| text.contains(host)), is_suspect);
            for pattern in [Pattern::Other, Pattern::Generated] {
                let advice = evidence.explain(pattern).unwrap();
                assert_eq!(
                    advice.contains("unknown") || advice.contains("recorded"),
                    !is_suspect,
                    "{advice}"
                );
            }
        }
    }

    #[test]
    fn without_the_hook_the_url_of_a_recorded_upstream_is_given() {
        let evidence = Evidence { recorded: vec!["llm".into()], ..Evidence::default() };
        assert!(evidence.about_calls().contains("http://{api}/v1/upstreams/llm"));
    }

    #[test]
    fn without_the_hook_a_restore_points_only_to_the_snapshot() {
        let evidence = Evidence { trial: Trial::Restored(7), ..Evidence::default() };
        for pattern in PATTERNS {
            let advice = evidence.explain(pattern).unwrap();
            assert!(advice.contains("lacks some state") && !advice.contains("one-time"), "{advice}");
        }
    }

    #[test]
    fn the_directory_is_named_only_if_nothing_else_in_a_value_differs() {
        let evidence =
            Evidence { directories: vec!["/0/files".into(), "/1/files".into()], ..Evidence::default() };
        for (values, expected) in [
            (["file:/0/files/a", "file:/1/files/a"], true),
            (["/0/files/a", "/1/files/b"], false),
            (["a", "a"], false),
        ] {
            let found = Difference { place: Place::Body, values: values.map(String::from).into() };
            assert_eq!(evidence.explain_by_values(&[found]).is_some(), expected, "{values:?}");
        }
    }

    #[test]
    fn a_stack_trace_is_named_only_if_every_copy_has_one() {
        let cause = |values: [&str; 2]| {
            let found = Difference { place: Place::Body, values: values.map(String::from).into() };
            Evidence::default().explain_by_values(&[found])
        };
        for trace in [
            r#""TypeError: terminated
    at read (/app/a.cjs:249:10)""#,
            "Error: failed<br> &nbsp; &nbsp;at /app/a.cjs:3:9",
            r"java.io.IOException
	at shop.Orders.add(Orders.java:12)",
            "Traceback (most recent call last):",
        ] {
            assert_eq!(cause([trace, &format!("{trace} ")]), Some(STACK_TRACE), "{trace}");
            assert_eq!(cause([trace, "paid"]), None);
        }
        assert_eq!(cause(["paid at 10:15:01", "paid at 10:15:02"]), None);
    }
}
