//! Tests of the handover protocol's rules.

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
    let request = Request { revision: revision.map(String::from), generation: 1, voters };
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
    assert!(class.0.admits("old") && !class.0.admits("new"));
    assert_eq!((class.0.final_snapshot, class.0.open), (Some(BEGIN), None));
}
