//! Planner tests for recovery from the copy of the log in S3.

use decree_wire::snapshot::Archived;
use k8s_openapi::jiff::Timestamp;

use super::*;
use crate::backend::raft::facts::{Archive, Lost, RecordedMember};
use crate::backend::raft::plan::loss;
use crate::model::conditions::Resolution;

fn archived(sealed: bool) -> Archived {
    let last = LogId { term: 2, index: 6000 };
    Archived { genesis: genesis("one"), last, sealed, other_cluster: false, time: 1_000_000 }
}

/// All three voters are gone, and a new pod has started.
fn replaced(archive: Archive) -> Facts {
    let voter = |id| RecordedMember { id: MemberId(id), pod: format!("opa-{id}"), votes: true, claim: None };
    let remembered = (1..=3).map(voter).collect();
    Facts { genesis: Some(genesis("one")), asked: true, remembered, archive, ..facts(vec![blank(7)]) }
}

fn accepted(facts: Facts) -> Facts {
    Facts { recover: facts.genesis.as_ref().map(|genesis| genesis.incarnation.clone()), ..facts }
}

/// The last inherited position and the loss of the epoch that the plan records.
fn next_epoch(facts: &Facts) -> Option<(Option<u64>, Option<Lost>)> {
    let Some(Step::Remember { genesis, lost }) = plan(facts).step else { return None };
    Some((genesis.ancestors.iter().filter_map(|ancestor| Some(ancestor.fork?.0)).max(), lost))
}

#[test]
fn a_sealed_archive_resumes_without_approval() {
    let facts = replaced(Archive::Found(archived(true)));
    assert_eq!(next_epoch(&facts), Some((Some(6000), None)));
    let Some(Step::Remember { genesis, .. }) = plan(&facts).step else { unreachable!() };
    let decided = Facts { genesis: Some(genesis), asked: false, remembered: vec![], ..facts };
    let restoring = plan(&decided);
    assert!(matches!(restoring.step, Some(Step::Restore { .. })), "{restoring:?}");
    assert!(restoring.problems[0].message.contains("from the bucket"), "{restoring:?}");
    // The first member is lost before it has consumed the seal.
    let replanned = Facts { asked: true, pods: vec![blank(8)], ..decided };
    assert_eq!(next_epoch(&replanned), Some((Some(6000), None)));
}

#[test]
fn any_other_archive_needs_approval_and_states_what_may_be_missing() {
    let elsewhere = Archived { other_cluster: true, ..archived(true) };
    for (archived, missing) in [(archived(false), "acknowledged after that"), (elsewhere, "another cluster")]
    {
        let facts = replaced(Archive::Found(archived));
        let Plan { step, problems, .. } = plan(&facts);
        assert_eq!((step, problems[0].cure), (None, Resolution::Person));
        for part in ["position 6000, as of 1970-01-01T00:16:40Z", missing, "continue from the bucket"] {
            assert!(problems[0].message.contains(part), "{problems:?}");
        }
        let lost = Lost { from: Position(6001), known: Position(6000) };
        assert_eq!(next_epoch(&accepted(facts)), Some((Some(6000), Some(lost))));
    }
}

#[test]
fn a_seal_that_a_later_epoch_did_not_inherit_is_not_trusted() {
    let one = genesis("one");
    let forked =
        one.child(Incarnation("two".into()), MemberId(1), Some((&one.incarnation, 5000)), Position(0));
    assert_eq!(
        next_epoch(&Facts { genesis: Some(forked), ..replaced(Archive::Found(archived(true))) }),
        None
    );
}

#[test]
fn no_empty_log_starts_while_s3_cannot_be_read() {
    let unknown = Archive::Unknown(Some("refused".into()));
    let new = |archive| Facts { archive, ..facts(vec![blank(7)]) };
    assert_eq!([plan(&accepted(replaced(unknown.clone()))).step, plan(&new(unknown)).step], [None, None]);
    assert_eq!(next_epoch(&new(Archive::Empty)), Some((None, None)));
    assert_eq!(next_epoch(&accepted(replaced(Archive::Empty))).unwrap().0, None);
    let resumed = Genesis { first: MemberId::UNKNOWN, ..genesis("one") };
    let expected = Step::Resume { genesis: resumed, last: Some(Position(6000)) };
    assert_eq!(plan(&new(Archive::Found(archived(false)))).step, Some(expected));
}

#[test]
fn the_longer_of_the_archive_and_a_surviving_log_is_used() {
    for (survived, inherited) in [(5000, 6000), (7000, 7000)] {
        let mut facts = accepted(group(&[1, 2, 3], &[]).without_pod(1).without_pod(3));
        facts.archive = Archive::Found(archived(false));
        facts.asked = true;
        let survivor = facts.member(2);
        survivor.held = true;
        survivor.last = Some(survived);
        assert_eq!(next_epoch(&facts).unwrap().0, Some(inherited));
    }
}

#[test]
fn the_recovered_condition_leads_with_the_loss_and_keeps_its_start_time() {
    let before = accepted(replaced(Archive::Found(archived(false))));
    let Some(Step::Remember { genesis, lost }) = plan(&before).step else { panic!("no genesis is recorded") };
    let mut facts = Facts { genesis: Some(genesis.clone()), lost, asked: false, ..before };
    facts.remembered_of = Some(Incarnation("one".into()));
    facts.seen = Some(Timestamp::UNIX_EPOCH);
    let message = |facts: &Facts, stored: &str| {
        let mut alerts = plan(facts).alerts;
        loss::keep_start(facts, None, stored, &mut alerts);
        alerts.into_iter().find(|alert| alert.reason == "Recovered").unwrap().message
    };
    let mut field = loss::keep_start(&facts, None, "", &mut []).unwrap();
    let first = message(&facts, "");
    assert!(first.starts_with("Writes acknowledged after 1970-01-01T00:16:40Z were lost. "), "{first}");

    facts.archive = Archive::Unknown(None);
    assert!(message(&facts, "").starts_with("Writes acknowledged after about 1970-01-01T00:00:00Z may"));
    assert_eq!(message(&facts, &first), first);

    let larger = Facts { lost: Some(Lost { from: Position(10), known: Position(20) }), ..facts.clone() };
    assert!(message(&larger, &first).starts_with("Positions 10 to 20 were lost"), "neither time applies");

    facts.remembered_of = Some(genesis.incarnation);
    assert!(message(&facts, "").starts_with("All entries from position 6001 onward were lost"));
    assert_eq!(message(&facts, &first), first);

    let mut alerts = plan(&facts).alerts;
    assert_eq!(loss::keep_start(&facts, Some(field.clone()), "", &mut alerts), Some(field.clone()));
    assert!(alerts.iter().any(|alert| alert.message == first), "the field alone has the time");
    field.incarnation = "earlier".into();
    assert_eq!(loss::keep_start(&facts, Some(field), "", &mut []), None);
}

#[test]
fn the_start_of_a_loss_is_read_from_the_message_that_0_5_0_stored() {
    const POSITIONS: &str = "All entries from position 6001 onward were lost, and their number is unknown. The group \
                             continues as incarnation two, as accepted by the annotation decree.dev/recover=one.";
    let before = accepted(replaced(Archive::Found(archived(false))));
    let Some(Step::Remember { mut genesis, lost }) = plan(&before).step else {
        panic!("no genesis is recorded")
    };
    genesis.incarnation = Incarnation("two".into());
    let facts = Facts { genesis: Some(genesis), lost, archive: Archive::Unknown(None), ..before };
    for (sentence, approximate) in [
        ("Writes acknowledged after 2026-03-01T10:20:30Z were lost.", false),
        ("Writes acknowledged after about 2026-03-01T10:20:30Z may have been lost.", true),
    ] {
        let start = loss::keep_start(&facts, None, &format!("{sentence} {POSITIONS}"), &mut []).unwrap();
        assert_eq!((start.time.as_str(), start.approximate), ("2026-03-01T10:20:30Z", approximate));
    }
}
