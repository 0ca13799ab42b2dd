//! Decides what to do with an entry, given the deduplication window and the settings. No I/O.
//!
//! The window counts positions, not time. Every replica therefore makes the same decision about a duplicate, including
//! during a later replay.

use decree_wire::command::{Command, Fingerprint, Identity};
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::heartbeat::Trouble;
use decree_wire::level::LogCapability;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::{EngineSettings, EventSettings, Settings};

use crate::replica::diagnosis;

/// What to do with an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Deliver it, then record the outcome.
    Deliver,
    /// It duplicates the command at this position.
    Duplicate(Position),
    /// It reuses the identity of a different command at this position.
    Reused(Position),
    /// No replica of this class applies it, for the given reason.
    Void(String),
    /// These settings take effect.
    Settings(Settings),
    /// Only advance the position.
    Pass,
    /// Halt before the entry. Agents with a different sidecar or application version may continue.
    Halt(Trouble),
    /// Halt before the entry, as every agent does.
    HaltAll(Trouble),
}

/// The inputs to a decision other than the entry and the deduplication lookup.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context<'a> {
    pub(super) engine: &'a EngineName,
    /// The newest command version that the application understands.
    pub(super) version: u32,
    pub(super) incarnation: &'a Incarnation,
    /// The class accepts only replicated HTTP requests.
    pub(super) replicates: bool,
    /// Identities before this position are forgotten, even if the window has since grown.
    pub(super) floor: Position,
    /// The entries in the window that do not count toward its length.
    pub(super) call_entries: u64,
    /// The settings in effect at the entry's position.
    pub(super) settings: &'a Settings,
    pub(super) shared: &'a EngineSettings,
}

/// The deduplication key and fingerprint of an entry, if it is a command.
pub(super) fn identity(
    entry: &Entry,
    context: Context<'_>,
    fingerprint: fn(&Command) -> Fingerprint,
) -> Option<(Identity, Fingerprint)> {
    match &entry.body {
        Body::Command(command) => {
            let engine = context.shared.origin.as_ref().map_or(context.engine, |origin| &origin.engine);
            let identity = command.identity(engine, context.incarnation, entry.position);
            Some((identity, fingerprint(command)))
        }
        Body::Control(_) | Body::Void(_) => None,
    }
}

/// Chooses the action. `fingerprint` is the entry's own, and `found` is the window's record for its identity.
pub(super) fn step(
    entry: &Entry,
    fingerprint: Option<Fingerprint>,
    found: Option<(Position, Fingerprint)>,
    context: Context<'_>,
) -> Action {
    match &entry.body {
        Body::Command(command) => match found {
            Some((of, earlier)) if Some(earlier) == fingerprint => Action::Duplicate(of),
            Some((of, _)) => Action::Reused(of),
            None if command.is_import() => Action::HaltAll(diagnosis::unexpected_import(entry.position)),
            None => admit_command(command, entry.position, context),
        },
        Body::Control(Control::Settings(settings)) if owns(settings, context) => {
            adopt_settings(settings, entry.position, context)
        }
        Body::Control(Control::Settings(settings)) => {
            Action::HaltAll(diagnosis::foreign(settings, context.engine))
        }
        Body::Control(Control::Snapshot(_)) if !context.settings.has(LogCapability::SnapshotEntries) => {
            Action::Halt(diagnosis::unknown_control(
                entry.position,
                "snapshot",
                "the log's level does not allow it",
            ))
        }
        Body::Control(Control::Barrier(_) | Control::Snapshot(_)) => Action::Pass,
        Body::Control(Control::Unknown { kind, reason }) => {
            Action::Halt(diagnosis::unknown_control(entry.position, kind, reason))
        }
        Body::Void(why) => Action::Void(why.clone()),
    }
}

/// Caps the version of a sidecar-proposed command at the log's version.
///
/// A higher version means that the proposer's replica had not reached the version barrier yet. The client may
/// already have an acknowledgment, so the command must not become void.
pub(super) fn cap_version(entry: &mut Entry, settings: &Settings) {
    if let (Body::Command(command), Some(version)) = (&mut entry.body, settings.version)
        && command.head.is_some()
    {
        command.version = command.version.min(Some(version));
    }
}

/// Whether `settings` belong to this engine and to the cluster that created the log.
fn owns(settings: &Settings, context: Context<'_>) -> bool {
    settings.engine == *context.engine && settings.cluster == context.settings.cluster
}

/// Adopts new settings. The log's version, protocol level and digest generations never decrease, even if the
/// operator wrote the settings unaware of the last increase. The origin and the start-up seed stay.
fn adopt_settings(settings: &Settings, position: Position, context: Context<'_>) -> Action {
    let version = settings.version.max(context.settings.version);
    let level = settings.level.max(context.settings.level);
    match version {
        Some(version) if version > context.version => {
            Action::Halt(diagnosis::version_behind(position, version, context.version))
        }
        _ => {
            let events =
                settings.events.map(|_| context.settings.events.unwrap_or(EventSettings { since: position }));
            let startup_seed = context.settings.startup_seed.clone();
            let mut adopted = Settings { version, level, events, startup_seed, ..settings.clone() };
            for (name, class) in &mut adopted.classes {
                let before = context.settings.classes.get(name).map_or(0, |before| before.digest_generation);
                class.digest_generation = class.digest_generation.max(before);
            }
            if let Some(origin) = &context.shared.origin {
                adopted.set_origin(origin.clone());
            }
            Action::Settings(adopted)
        }
    }
}

/// Why the log accepts no command at `position`, if it accepts none.
pub(super) fn refusal(settings: &EngineSettings, position: Position) -> Option<&'static str> {
    if settings.origin.as_ref().is_some_and(|origin| origin.is_in_gap(position)) {
        return Some("the command was ordered before the import was complete; send it again");
    }
    settings.read_only.then_some(diagnosis::READ_ONLY)
}

fn admit_command(command: &Command, position: Position, context: Context<'_>) -> Action {
    if let Some(why) = refusal(context.shared, position) {
        return Action::Void(why.to_owned());
    }
    let window = context.settings.dedup.window;
    let command_version = command.version.unwrap_or(1);
    if let Some(version) = context.settings.version.filter(|version| command_version > *version) {
        return Action::Void(format!(
            "the command has version {command_version}, but the log is at version {version}; raise the engine's \
             spec.version, or resend the command as version {version}"
        ));
    }
    if let Some(head) = command.head.filter(|head| *head > position) {
        return Action::Void(format!(
            "the command was accepted at head {head}, which is after its own position; it was meant for \
             another log or is forged"
        ));
    }
    if let Some(head) = command.head
        && (head < context.floor || head < context.settings.window_start(position, context.call_entries))
    {
        return Action::Void(format!(
            "the command was accepted at head {head} but ordered more than {window} positions later, \
             outside the deduplication window; send it again"
        ));
    }
    if !context.replicates || command.is_totals() {
        return Action::Deliver;
    }
    match &command.request {
        None => Action::Void("the command is not an HTTP request, which this class requires".into()),
        // CONNECT cannot take a path as its request target.
        Some(request) if request.method.eq_ignore_ascii_case("CONNECT") => {
            Action::Void("CONNECT requests cannot be replicated".into())
        }
        Some(_) => Action::Deliver,
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Request;
    use decree_wire::control::Barrier;

    use super::*;
    use crate::util::test_settings;

    fn engine() -> EngineName {
        EngineName { namespace: "shop".into(), name: "policy".into() }
    }

    fn settings() -> Settings {
        let dedup = decree_wire::settings::Dedup { window: 10, outcomes: 5, outcome_bytes: 100 };
        Settings { dedup, ..test_settings::settings(&[]) }
    }

    fn decide(body: Body, found: Option<(Position, Fingerprint)>, replicates: bool) -> Action {
        decide_at(None, body, found, replicates)
    }

    /// Decides as an agent of version 2 on a log at `version`.
    fn decide_at(
        version: Option<u32>,
        body: Body,
        found: Option<(Position, Fingerprint)>,
        replicates: bool,
    ) -> Action {
        let engine = engine();
        let incarnation = Incarnation("i".into());
        let settings = Settings { version, ..settings() };
        let context = Context {
            shared: &EngineSettings::default(),
            engine: &engine,
            version: 2,
            incarnation: &incarnation,
            replicates,
            floor: Position(0),
            call_entries: 0,
            settings: &settings,
        };
        let entry = Entry { position: Position(100), log_time: 0, body };
        let fingerprint = identity(&entry, context, Command::fingerprint).map(|(_, fingerprint)| fingerprint);
        step(&entry, fingerprint, found, context)
    }

    fn command() -> Command {
        Command { id: Some("1".into()), ..Command::default() }
    }

    #[test]
    fn a_repeated_id_is_a_duplicate_only_with_the_same_content() {
        let body = Body::Command(command());
        assert_eq!(decide(body.clone(), None, false), Action::Deliver);
        let same = Some((Position(3), command().fingerprint()));
        assert_eq!(decide(body.clone(), same, false), Action::Duplicate(Position(3)));
        let other = Some((Position(3), Fingerprint([0; 32])));
        assert_eq!(decide(body, other, false), Action::Reused(Position(3)));
    }

    #[test]
    fn a_command_ordered_later_than_the_window_allows_is_void() {
        let at = |head| Body::Command(Command { head: Some(Position(head)), ..command() });
        assert_eq!(decide(at(90), None, false), Action::Deliver);
        assert!(matches!(decide(at(89), None, false), Action::Void(_)));
        let same = Some((Position(95), command().fingerprint()));
        assert_eq!(decide(at(0), same, false), Action::Duplicate(Position(95)));
        assert_eq!(decide(at(100), None, false), Action::Deliver);
        for future in [101, u64::MAX] {
            assert!(matches!(decide(at(future), None, false), Action::Void(_)), "from the future");
        }
    }

    #[test]
    fn a_replicating_class_receives_only_http_requests() {
        assert!(matches!(decide(Body::Command(command()), None, true), Action::Void(_)));
        let request = |method: &str| {
            let request = Request { method: method.into(), target: "/".into(), headers: vec![] };
            Body::Command(Command { request: Some(request), ..command() })
        };
        assert_eq!(decide(request("PUT"), None, true), Action::Deliver);
        assert_eq!(decide(request("PUT"), None, false), Action::Deliver);
        assert!(matches!(decide(request("CONNECT"), None, true), Action::Void(_)));
    }

    #[test]
    fn a_command_above_the_version_of_a_versioned_log_is_void() {
        let of = |version| Body::Command(Command { version, ..command() });
        assert_eq!(
            decide_at(None, of(Some(9)), None, false),
            Action::Deliver,
            "an unversioned log accepts all"
        );
        for (version, is_accepted) in [(None, true), (Some(1), true), (Some(2), false), (Some(9), false)] {
            let action = decide_at(Some(1), of(version), None, false);
            assert_eq!(action == Action::Deliver, is_accepted, "{version:?}: {action:?}");
            assert_eq!(matches!(action, Action::Void(_)), !is_accepted, "{version:?}: {action:?}");
        }
        let same = Some((Position(3), command().fingerprint()));
        assert_eq!(decide_at(Some(1), of(Some(9)), same, false), Action::Duplicate(Position(3)));
    }

    #[test]
    fn the_version_of_a_proposed_command_is_capped_at_the_logs() {
        let of = |head, version| {
            let command = Command { head, version: Some(2), ..command() };
            let mut entry = Entry { position: Position(100), log_time: 0, body: Body::Command(command) };
            cap_version(&mut entry, &Settings { version, ..settings() });
            let Body::Command(command) = entry.body else { panic!("it was a command") };
            command.version
        };
        let head = Some(Position(99));
        assert_eq!([None, Some(1), Some(3)].map(|version| of(head, version)), [Some(2), Some(1), Some(2)]);
        assert_eq!(of(None, Some(1)), Some(2), "a direct producer's version is kept");
    }

    #[test]
    fn events_start_at_the_entry_that_turns_them_on() {
        let engine = engine();
        let incarnation = Incarnation("i".into());
        let since = |position| Some(EventSettings { since: Position(position) });
        let adopted = |before, written| {
            let settings = Settings { events: before, ..settings() };
            let context = Context {
                shared: &EngineSettings::default(),
                engine: &engine,
                version: 2,
                incarnation: &incarnation,
                replicates: false,
                floor: Position(0),
                call_entries: 0,
                settings: &settings,
            };
            match adopt_settings(&Settings { events: written, ..settings.clone() }, Position(100), context) {
                Action::Settings(adopted) => adopted.events,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(adopted(None, since(0)), since(100));
        assert_eq!(adopted(since(7), since(0)), since(7));
        assert_eq!(adopted(since(7), None), None);
    }

    #[test]
    fn an_agent_halts_at_a_version_that_it_does_not_support() {
        let barrier = |version| Body::Control(Control::Settings(Settings { version, ..settings() }));
        let adopted = |version| Action::Settings(Settings { version, ..settings() });
        assert_eq!(decide_at(None, barrier(Some(2)), None, false), adopted(Some(2)));
        for lower in [None, Some(1)] {
            assert_eq!(decide_at(Some(2), barrier(lower), None, false), adopted(Some(2)), "it never falls");
        }
        let Action::Halt(trouble) = decide_at(Some(2), barrier(Some(3)), None, false) else {
            panic!("the agent passed a version that it does not understand");
        };
        assert_eq!(trouble.reason, "VersionBehind");
    }

    #[test]
    fn a_control_entry_takes_effect_or_halts_the_agent() {
        let control = |control| decide(Body::Control(control), None, false);
        assert_eq!(control(Control::Barrier(Barrier { agent: "a".into() })), Action::Pass);
        assert_eq!(control(Control::Settings(settings())), Action::Settings(settings()));
        let Action::HaltAll(trouble) =
            control(Control::Settings(Settings { cluster: "d".into(), ..settings() }))
        else {
            panic!("foreign settings are obeyed");
        };
        assert_eq!(trouble.reason, "LogForeign");
        let unknown = Control::Unknown { kind: "freeze".into(), reason: "later".into() };
        let Action::Halt(trouble) = control(unknown) else { panic!("an unknown control entry is skipped") };
        assert_eq!(trouble.reason, "UnknownControl");
        assert_eq!(decide(Body::Void("why".into()), None, false), Action::Void("why".into()));
    }
}
