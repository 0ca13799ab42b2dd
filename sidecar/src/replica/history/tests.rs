//! Tests of recording statuses and checking replays against them.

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
