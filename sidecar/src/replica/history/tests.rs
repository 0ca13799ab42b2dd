//! Tests of recording statuses and checking replays against them.

use super::agreements::Verdict;
use super::*;

/// An instance that has responded with these statuses, from position 1 on. Its digest is `digest` throughout.
fn instance(statuses: &[u16], digest: u32, is_live: bool) -> History {
    let mut history = History::default();
    for (position, status) in (1..).zip(statuses) {
        history.push(Position(position), *status, digest, is_live, || format!("PUT /{position}"));
    }
    history
}

async fn append(history: &mut History) -> HistoryRecord {
    tokio::time::advance(LAST_RESORT_DELAY).await;
    let record = history.due(Schedule::default()).unwrap();
    history.appended(&record);
    record
}

fn failed(position: u64, recorded: u16, replayed: u16) -> Finding {
    let request = Some(format!("PUT /{position}"));
    Finding::Failed { position: Position(position), request, recorded, replayed }
}

#[tokio::test(start_paused = true)]
async fn one_agent_appends_one_small_record_a_second_and_none_while_idle() {
    let mut agents = [History::default(), History::default()];
    let mut records = Vec::new();
    for position in 1..=2000 {
        tokio::time::advance(Duration::from_millis(10)).await;
        if position <= 1000 {
            for agent in &mut agents {
                agent.push(Position(position), 200, 7, true, String::new);
            }
        }
        for writer in 0..2 {
            let Some(record) = agents[writer].due(Schedule::default()) else { continue };
            agents[writer].appended(&record);
            agents[1 - writer].observe(&record, Some("other"), 0);
            records.push((writer, record.statuses.len()));
        }
    }
    assert_eq!(records, [(0, 1); 11]);
    assert!(agents.iter().all(History::is_idle));
}

#[tokio::test(start_paused = true)]
async fn only_a_success_that_now_fails_is_a_finding() {
    let record = append(&mut instance(&[200, 204, 404, 302, UNCHECKED, 200], 7, true)).await;
    let mut replay = instance(&[201, 404, 200, 500, 404, UNCHECKED], 8, false);
    assert_eq!(replay.observe(&record, Some("a"), 0), [failed(2, 204, 404), failed(4, 302, 500)]);
    assert_eq!(replay.mismatch(), Some(Position(6)));

    let mut after_a_skip = instance(&[200; 6], 8, false);
    after_a_skip.observe(&record, Some("a"), 1);
    assert_eq!(after_a_skip.mismatch(), None);
}

#[tokio::test(start_paused = true)]
async fn the_status_that_the_client_saw_takes_precedence() {
    for (written, acknowledged) in [(404, 200), (200, 404)] {
        let record = append(&mut instance(&[written], 7, true)).await;
        let mut responder = instance(&[acknowledged], 8, true);
        let mut bystander = instance(&[acknowledged], 8, true);
        responder.acknowledge(Position(1));
        assert!(responder.awaits_record());
        responder.observe(&record, Some("a"), 0);
        bystander.observe(&record, Some("a"), 0);
        assert_eq!(append(&mut bystander).await.corrections, []);
        let correction = append(&mut responder).await;

        let mut replay = instance(&[404], 9, false);
        let findings =
            [replay.observe(&record, Some("a"), 0), replay.observe(&correction, Some("b"), 0)].concat();
        match acknowledged {
            200 => assert_eq!(findings, [failed(1, 200, 404)]),
            _ => assert_eq!(findings, [failed(1, 200, 404), Finding::Withdrawn(Position(1))]),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_in_a_minority_gets_replies_and_does_not_discredit_a_correct_replay() {
    for digests in [[8, 8], [8, 9]] {
        let mut writer = instance(&[200], 7, true);
        let mut replay = instance(&[200], 8, false);
        let record = append(&mut writer).await;
        replay.observe(&record, Some("a"), 0);
        assert_eq!(replay.mismatch(), Some(Position(1)));
        for (name, digest) in ["b", "c"].into_iter().zip(digests) {
            let mut other = instance(&[200], digest, true);
            other.observe(&record, Some("a"), 0);
            let reply = append(&mut other).await;
            assert!(other.is_idle() && reply.digest == Some(digest));
            writer.observe(&reply, Some(name), 0);
            replay.observe(&reply, Some(name), 0);
        }
        assert_eq!((writer.is_idle(), replay.mismatch()), (true, None));
    }
}

#[tokio::test(start_paused = true)]
async fn records_and_memory_are_bounded() {
    let statuses: Vec<u16> = [200, 404].into_iter().cycle().take(MAX_COMMANDS + 1).collect();
    let mut history = instance(&statuses, 7, true);
    assert_eq!(history.commands.len(), MAX_COMMANDS);
    while !history.is_idle() {
        assert_eq!(append(&mut history).await.statuses.len(), MAX_ITEMS);
    }
    assert_eq!(history.commands.len(), RETAINED_COMMANDS);
}

/// An instance that still works on the first command, has finished the next two, and has acknowledged the second.
fn with_early_statuses() -> History {
    let mut history = History::default();
    history.push_early(Position(2), 200);
    history.push_early(Position(3), 200);
    history.acknowledge(Position(2));
    history
}

#[tokio::test(start_paused = true)]
async fn an_early_status_is_due_within_a_second_or_at_shutdown_and_replays_check_it() {
    let mut history = with_early_statuses();
    assert!(history.awaits_record() && !history.is_idle());
    assert_eq!(history.due(Schedule::default()), None);
    let record = history.due(Schedule { is_draining: true, ..Schedule::default() }).unwrap();
    tokio::time::advance(Duration::from_millis(900)).await;
    assert_eq!(history.due(Schedule { is_last_resort: true, ..Schedule::default() }).as_ref(), Some(&record));
    history.appended(&record);
    assert!(!history.awaits_record() && history.is_idle());
    assert_eq!(instance(&[404; 3], 7, false).observe(&record, Some("a"), 0), [failed(2, 200, 404)]);
}

#[tokio::test(start_paused = true)]
async fn a_briefly_early_status_needs_no_note_but_still_corrects_a_record() {
    let mut history = with_early_statuses();
    for position in (1..=3).map(Position) {
        history.push(position, 200, 7, true, String::new);
        history.pass(position);
    }
    let wrong = append(&mut instance(&[404; 3], 7, true)).await;
    assert_eq!(history.due(Schedule::default()).unwrap().corrections, []);
    history.observe(&wrong, Some("a"), 0);
    assert_eq!(append(&mut history).await.corrections, [(Position(2), 200)]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_must_not_succeed_in_the_same_revision_unless_the_agents_differed() {
    let record = append(&mut instance(&[403, 403, 500, 403, 404], 7, true)).await;
    let replay = |refusals_from| History { refusals_from, ..instance(&[200, 200, 200, 302, 409], 8, false) };
    assert_eq!(replay(None).observe(&record, Some("a"), 0), []);

    let mut history = replay(Some(Position(2)));
    let accepted = |position, replayed| Finding::Failed {
        position: Position(position),
        request: None,
        recorded: 403,
        replayed,
    };
    assert_eq!(history.observe(&record, Some("a"), 0), [accepted(2, 200), accepted(4, 302)]);
    let correction = HistoryRecord { corrections: vec![(Position(2), 200)], ..HistoryRecord::default() };
    assert_eq!(history.observe(&correction, Some("b"), 0), [Finding::Withdrawn(Position(2))]);
    let dissent = HistoryRecord { last: Position(5), digest: Some(9), ..HistoryRecord::default() };
    assert_eq!(history.observe(&dissent, Some("c"), 0), [Finding::Withdrawn(Position(4))]);
}

#[tokio::test(start_paused = true)]
async fn a_server_error_for_a_recorded_success_is_a_missing_write_until_a_correction_or_a_reset() {
    let record = append(&mut instance(&[200, 500, 200, 201], 7, true)).await;
    let mut full = instance(&[404, 500, 500, 507], 8, true);
    full.observe(&record, Some("a"), 0);
    assert!(full.missing.trouble().unwrap().message.contains("500 to the command at position 3"));

    let correction = |position, status| HistoryRecord {
        corrections: vec![(Position(position), status)],
        ..HistoryRecord::default()
    };
    full.observe(&correction(3, 500), Some("b"), 0);
    assert!(full.missing.trouble().unwrap().message.contains("507 to the command at position 4"));
    full.observe(&correction(2, 200), Some("b"), 0);
    assert!(full.missing.trouble().unwrap().message.contains("position 2"));
    full.reset_digests();
    assert_eq!(full.missing.trouble(), None);
}

#[tokio::test(start_paused = true)]
async fn a_server_error_is_unsettled_until_a_client_or_the_log_decides_it_or_it_times_out() {
    let record = append(&mut instance(&[500, 200, 500], 7, true)).await;
    let mut history = instance(&[500; 4], 7, true);
    for position in 1..=4 {
        history.unsettled.push(Position(position));
    }
    history.acknowledge(Position(1));
    assert_eq!(history.unsettled.first(false), Some(Position(2)));
    history.observe(&record, Some("a"), 0);
    assert!(!history.missing.is_empty());
    assert_eq!(history.unsettled.all(), [Position(3), Position(4)], "a correction may follow");
    assert_eq!(history.unsettled.last_unrecorded(), Some(Position(4)));
    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!(history.unsettled.first(false), Some(Position(4)));
    tokio::time::advance(Duration::from_secs(13)).await;
    assert_eq!(history.unsettled.first(true), Some(Position(4)), "a paused replica has not read its record");
    tokio::time::advance(Duration::from_secs(15)).await;
    assert_eq!(history.unsettled.first(false), None);
}

/// An instance at the level of agreements, whose responses have these bodies. Its digest is their sum.
fn strict(bodies: &[u8], is_live: bool) -> History {
    let mut history = History { strict_from: Some(Position(1)), ..History::default() };
    let mut digest = 0;
    for (position, body) in (1..).map(Position).zip(bodies) {
        digest += u32::from(*body);
        history.push(position, 200, digest, is_live, String::new);
        history.set_response(position, Some(ResponseFingerprint::new(200, [0, *body])));
    }
    history
}

/// Lets `history` read another agent's record of each command.
fn read_records(history: &mut History, bodies: &[u8]) {
    let mut digest = 0;
    for (last, body) in (1..).map(Position).zip(bodies) {
        digest += u32::from(*body);
        let record =
            HistoryRecord { statuses: vec![(last, 200)], last, digest: Some(digest), ..Default::default() };
        history.observe(&record, Some("writer"), 0);
    }
}

/// What a live agent appends about `bodies`, if the log has an agreement up to `agreed`.
fn agreement(bodies: &[u8], agreed: u64) -> Agreement {
    let mut second = strict(bodies, true);
    read_records(&mut second, bodies);
    second.agreements.settle(Position(agreed), true);
    let agreement = second.due_agreement(Schedule::default()).unwrap();
    second.agreements.settle(agreement.last, true);
    assert!(second.is_idle());
    agreement
}

#[tokio::test(start_paused = true)]
async fn a_replay_is_held_only_to_the_responses_within_an_agreement() {
    let original = [1, 2, 3];
    let verdict = |bodies: &[u8], is_live, skips| {
        let mut replay = strict(bodies, is_live);
        read_records(&mut replay, &original);
        replay.agreements.observe(&agreement(&original, 1), false, skips)
    };
    assert_eq!(verdict(&original, false, 0), Some(Verdict::Confirmed));
    assert_eq!(verdict(&[1, 9, 3], false, 0), Some(Verdict::Differs));
    assert_eq!(verdict(&[9, 2, 3], false, 0), None, "only an earlier response differs");
    assert_eq!(verdict(&[1, 9, 3], true, 0), None, "that is a dispute");
    assert_eq!(verdict(&[1, 9, 3], false, 1), None, "a skip can change later responses");
}

#[tokio::test(start_paused = true)]
async fn an_agreement_that_begins_within_a_snapshot_is_compared_by_its_digest() {
    let mut replay = strict(&[1, 9], false);
    replay.commands.pop_front();
    read_records(&mut replay, &[1, 2]);
    assert_eq!(replay.agreements.observe(&agreement(&[1, 2], 0), false, 0), None);
    replay.agreements.restored = Some(Position(1));
    assert_eq!(replay.agreements.observe(&agreement(&[1, 2], 0), false, 0), Some(Verdict::Differs));
}

#[tokio::test(start_paused = true)]
async fn a_rival_agreement_does_not_contradict_one_with_the_replays_own_digest() {
    let mut replay = strict(&[1], false);
    read_records(&mut replay, &[1]);
    assert_eq!(replay.agreements.observe(&agreement(&[1], 0), false, 0), Some(Verdict::Confirmed));
    assert_eq!(replay.agreements.observe(&agreement(&[2], 0), false, 0), None);
}

#[tokio::test(start_paused = true)]
async fn agents_do_not_agree_on_responses_that_only_their_replays_gave() {
    let mut edited = strict(&[9], false);
    read_records(&mut edited, &[1]);
    assert_eq!(edited.due_agreement(Schedule::default()), None);
    edited.push(Position(2), 200, 11, true, String::new);
    read_records(&mut edited, &[1, 10]);
    assert_eq!(edited.due_agreement(Schedule::default()).unwrap().first, Position(2));
    assert_eq!(edited.due_agreement(Schedule { is_outvoted: true, ..Schedule::default() }), None);
}
