//! Tests of the handover protocol's rules.

use decree_wire::code::CodeSettings;

use super::*;
use crate::log::NewEntry;
use crate::protocol::note::Content;

const BEGIN: Position = Position(11);

/// A class and its next position.
struct Class(Revisions, u64);

impl Class {
    fn handing_over(revision: Option<&str>, voters: usize) -> Self {
        let mut class = Self(Revisions { is_enabled: true, ..Revisions::default() }, 10);
        class.append("a", HandoverNote::Claim { revision: "old".into() });
        class.append("new", begin(10, revision, voters));
        class
    }

    fn append(&mut self, agent: &str, note: HandoverNote) {
        let note = Note { agent: agent.into(), class: "c".into(), content: Content::Handover(note) };
        let NewEntry::Control(control) = note.entry() else { unreachable!() };
        self.0.observe(&Entry { position: Position(self.1), log_time: 0, body: Body::Control(control) }, "c");
        self.1 += 1;
    }

    fn stop(&mut self, agent: &str, position: u64, vote: &str) -> Option<Phase> {
        self.append(
            agent,
            HandoverNote::Stopped { begin: BEGIN, position: Position(position), vote: vote.into() },
        );
        self.0.open.as_ref().map(|open| open.phase.clone())
    }
}

fn begin(after: u64, revision: Option<&str>, voters: usize) -> HandoverNote {
    let request =
        Request { revision: revision.map(String::from), generation: 1, voters, ..Request::default() };
    HandoverNote::Begin { after: Position(after), request }
}

#[test]
fn the_first_activation_or_abort_ends_a_handover_and_repeated_notes_change_nothing() {
    let activate = HandoverNote::Activate { begin: BEGIN, origin: Some(BEGIN), address: None };
    let abort = HandoverNote::Abort { begin: BEGIN, why: "why".into() };
    for (first, second, active) in [(&activate, &abort, "new"), (&abort, &activate, "old")] {
        let mut class = Class::handing_over(Some("new"), 1);
        class.stop("a", 11, "x");
        class.append("a", HandoverNote::Saved { begin: BEGIN });
        class.append("new", first.clone());
        let ended = class.0.clone();
        let claim = HandoverNote::Claim { revision: "other".into() };
        for note in [second.clone(), first.clone(), begin(10, Some("new"), 1), claim] {
            class.append("new", note);
        }
        assert_eq!(class.0, ended);
        assert_eq!((ended.active.revision.as_deref(), ended.open), (Some(active), None));
    }
}

#[test]
fn an_agent_of_the_majority_takes_the_snapshot() {
    let mut class = Class::handing_over(Some("new"), 3);
    for (agent, vote) in [("a", "wrong"), ("a", "wrong"), ("b", "x")] {
        assert_eq!(class.stop(agent, 11, vote), Some(Phase::Stopping));
    }
    assert_eq!(class.stop("c", 11, "x"), Some(Phase::Saving("c".into(), BEGIN)));
}

#[test]
fn only_the_agent_that_has_prepared_a_handover_is_elected_and_only_in_the_majority() {
    for (vote, expected) in [("x", Some(Phase::Saving("c".into(), BEGIN))), ("wrong", None)] {
        let mut class = Class::handing_over(Some("new"), 3);
        class.0.open.as_mut().unwrap().request.provider = Some("c".into());
        class.stop("a", 11, "x");
        assert_eq!(class.stop("b", 11, "x"), Some(Phase::Stopping));
        assert_eq!(class.stop("c", 11, vote), expected);
        assert!(class.0.failure.is_none_or(|failure| failure.why.starts_with("pod c has prepared")));
    }
}

#[test]
fn a_blocked_class_hands_over_only_if_no_agent_has_passed_the_command() {
    for (third, expected) in [(5, Some(Phase::Saving("c".into(), Position(5)))), (11, None)] {
        let mut class = Class::handing_over(Some("new"), 3);
        class.stop("a", 5, "x");
        assert_eq!(class.stop("b", 5, "x"), Some(Phase::Stopping));
        assert_eq!(class.stop("c", third, "x"), expected);
        assert_eq!(class.stop("unexpected", 11, "x"), None);
        assert_eq!(class.0.failure.map(|failure| failure.count), Some(1));
    }
}

#[test]
fn a_final_snapshot_leaves_the_revision_active() {
    let mut class = Class::handing_over(None, 1);
    class.stop("a", 11, "x");
    class.append("a", HandoverNote::Saved { begin: BEGIN });
    assert!(class.0.admits("old", &Code::default()) && !class.0.admits("new", &Code::default()));
    assert_eq!((class.0.final_snapshot, class.0.open), (Some(BEGIN), None));
}

/// A resync as it was begun below level 20.
fn resync(after: u64, revision: Option<&str>, request: &str) -> HandoverNote {
    let resync = Some(request.parse().unwrap());
    let request = Request { revision: revision.map(String::from), voters: 1, resync, ..Request::default() };
    HandoverNote::Begin { after: Position(after), request }
}

fn activation(begin: Position, origin: Position) -> HandoverNote {
    HandoverNote::Activate { begin, origin: Some(origin), address: None }
}

#[test]
fn only_the_chosen_agent_votes_in_a_resync_and_its_request_counts_once() {
    let mut class = Class(Revisions::default(), BEGIN.0);
    class.append("b", resync(0, None, "b/uid/1/0"));
    assert_eq!(class.stop("a", 11, "x"), Some(Phase::Stopping));
    assert_eq!(class.stop("b", 11, "y"), Some(Phase::Saving("b".into(), BEGIN)));
    class.append("b", activation(BEGIN, BEGIN));
    let done = class.0.clone();
    assert_eq!((done.active.number, done.active.origin, done.format()), (1, Some(BEGIN), Format::V2));
    assert!(done.admits("any revision", &Code::default()));
    class.append("b", resync(done.changed.0, None, "b/uid/1/0"));
    assert_eq!(class.0, done);
}

/// A class in which pod `b` has stopped for a resync that pod `verifier` began.
fn tentative_resync(revision: Option<&str>) -> Class {
    let mut class = Class(Revisions { is_enabled: true, ..Revisions::default() }, BEGIN.0);
    let request = Request { revision: revision.map(String::from), ..Request::default() };
    let request = request.with_resync("b/uid/1/0".parse().unwrap());
    class.append("verifier", HandoverNote::Begin { after: Position(0), request });
    class.stop("b", BEGIN.0, "y");
    class
}

#[test]
fn the_snapshot_of_a_resync_counts_only_once_another_agent_has_activated_it() {
    let mut class = tentative_resync(None);
    let key = class.0.outgoing_snapshot(BEGIN);
    class.append("b", activation(BEGIN, BEGIN));
    class.append("b", HandoverNote::Saved { begin: BEGIN });
    assert_eq!((class.0.active.number, class.0.final_snapshot, class.0.format()), (0, None, Format::V3));
    assert_ne!(class.0.snapshot_at(BEGIN), key);

    let mut aborted = Class(class.0.clone(), class.1);
    aborted.append("verifier", HandoverNote::Abort { begin: BEGIN, why: "why".into() });
    assert_ne!(aborted.0.snapshot_at(BEGIN), key);

    class.append("verifier", activation(BEGIN, BEGIN));
    assert_eq!((class.0.active.number, class.0.snapshot_at(BEGIN)), (1, key));
}

#[test]
fn with_a_release_only_the_origin_of_the_new_revision_counts() {
    let mut class = tentative_resync(Some("new"));
    let key = class.0.outgoing_snapshot(BEGIN);
    class.append("b", HandoverNote::Saved { begin: BEGIN });
    class.append("verifier", activation(BEGIN, BEGIN));
    assert!(SnapshotKey::at(BEGIN) < key && key < class.0.snapshot_at(BEGIN));
}

#[test]
fn a_resync_from_a_blocked_agent_is_aborted() {
    let mut class = Class(Revisions::default(), BEGIN.0);
    class.append("b", resync(0, None, "b/uid/1/0"));
    assert_eq!(class.stop("b", 5, "y"), None);
    assert_eq!(class.0.resync_failure.unwrap().why, "pod b is blocked after position 5");
}

#[test]
fn a_release_can_carry_a_resync_only_in_a_class_with_handovers() {
    for is_enabled in [false, true] {
        let mut class = Class(Revisions { is_enabled, ..Revisions::default() }, BEGIN.0);
        class.append("new", resync(0, Some("new"), "b/uid/1/0/release"));
        class.stop("b", 11, "y");
        class.append("b", activation(BEGIN, BEGIN));
        assert_eq!(class.0.active.number, 0, "the new revision has not loaded the snapshot");
        class.append("b", HandoverNote::Saved { begin: BEGIN });
        class.append("new", activation(BEGIN, BEGIN));
        assert_eq!((class.0.active.revision.is_some(), class.0.resynced.is_some()), (is_enabled, is_enabled));
    }
}

#[test]
fn a_new_class_admits_nobody_until_one_agent_has_stored_its_origin() {
    let settings = Position(0);
    let mut class = Class(Revisions { awaited_origin: Some(settings), ..Revisions::default() }, 10);
    class.append("a", begin(0, Some("v1"), 0));
    assert!(!class.0.admits("v1", &Code::default()) && class.0.open.is_none());
    let request = Request { revision: Some("v1".into()), stores_origin: true, ..Request::default() };
    class.append("a", HandoverNote::Begin { after: settings, request });
    class.append("a", activation(BEGIN, settings));
    assert!(class.0.admits("v1", &Code::default()));
    assert_eq!(class.0.snapshot_at(settings), SnapshotKey { position: settings, origin_of: Some(BEGIN) });
    assert_eq!(class.0.snapshot_at(Position(20)), SnapshotKey::at(Position(20)));
}

#[test]
fn revisions_without_an_origin_or_a_resync_keep_the_released_format() {
    let mut class = Class::handing_over(Some("new"), 1);
    class.stop("a", 11, "x");
    let released = serde_json::json!({
        "changed": 12, "isEnabled": true, "began": null, "generation": 0, "failure": null, "failedInReplay": false,
        "finalSnapshot": null,
        "active": {"number": 0, "revision": "old", "first": 10, "origin": null, "pauseMs": 0},
        "open": {
            "begin": 11, "time": 0, "agent": "new", "phase": {"saving": ["a", 11]},
            "request": {"revision": "new", "generation": 1, "voters": 1},
            "votes": [{"agent": "a", "position": 11, "vote": "x"}],
        },
    });
    assert_eq!((class.0.format(), serde_json::to_value(&class.0).unwrap()), (Format::V1, released.clone()));
    assert_eq!(serde_json::from_value::<Revisions>(released).unwrap(), class.0);
}

fn code(image: &str) -> Code {
    Code { parts: [("image".to_owned(), image.to_owned())].into(), template: None }
}

impl Class {
    fn set(&mut self, code: CodeSettings) {
        let mut class = ClassSettings::default();
        class.extensions.handover = true;
        class.extensions.code = Some(Box::new(code));
        self.0.observe_settings(Some(&class), Position(self.1));
        self.1 += 1;
    }

    fn claim(&mut self, revision: &str, generation: u64, image: &str) -> Option<&str> {
        self.append(
            "a",
            HandoverNote::ClaimCode { revision: revision.into(), generation, code: code(image) },
        );
        self.0.active.revision.as_deref()
    }
}

#[test]
fn only_the_active_code_can_rename_the_revision_and_only_in_a_later_generation() {
    let mut class = Class(Revisions::default(), 10);
    class.set(CodeSettings::default());
    assert_eq!(class.claim("a", 0, "v1"), Some("a"));
    assert_eq!(class.claim("b", 5, "v2"), Some("a"));
    assert_eq!(class.claim("b", 5, "v1"), Some("b"));
    assert_eq!(class.claim("a", 4, "v1"), Some("b"));
    assert_eq!((class.0.active.first, class.0.active.number, class.0.format()), (BEGIN, 0, Format::V4));
    assert!(class.0.admits("c", &code("v1")) && !class.0.admits("b", &code("v2")));

    class.set(CodeSettings { every_revision: true, ..CodeSettings::default() });
    assert!(class.0.admits("b", &code("v1")) && !class.0.admits("c", &code("v1")));
}

#[test]
fn the_code_from_before_handovers_is_the_only_one_that_can_claim_the_class() {
    for every_revision in [false, true] {
        let mut class = Class(Revisions::default(), 10);
        class.set(CodeSettings { recorded: Some(code("v1")), every_revision, ..CodeSettings::default() });
        assert!(class.0.admits("any", &code("v1")) && !class.0.admits("any", &code("v2")));
        assert_eq!(class.claim("new", 1, "v2"), None);
    }
}

#[test]
fn a_revision_that_was_claimed_without_its_code_supplies_that_later() {
    let mut class = Class::handing_over(None, 0);
    class.append("a", HandoverNote::Abort { begin: BEGIN, why: String::new() });
    class.set(CodeSettings::default());
    assert_eq!(class.claim("new", 1, "v2"), Some("old"));
    assert!(!class.0.admits("restarted", &code("v1")));
    class.claim("old", 0, "v1");
    assert!(class.0.admits("restarted", &code("v1")));
}
