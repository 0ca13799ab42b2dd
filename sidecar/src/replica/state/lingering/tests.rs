//! Tests of lingering handlers, with a real table that the test writes as a hook would.

use std::os::unix::fs::FileExt;

use async_trait::async_trait;
use parking_lot::Mutex;
use tempfile::NamedTempFile;

use super::failed::{MAX_FAILED, SILENCE};
use super::*;
use crate::hook::table::{FILE_BYTES, SLOTS};
use crate::protocol::calls::FailedCall;
use crate::replica::ports::calls::{AttemptCalls, CallActivity, CallWatch};

const LIMIT: Duration = Duration::from_secs(30);
const COMMANDS: usize = 128;

/// Calls of which one is always pending, and one has no record.
#[derive(Debug, Default)]
struct WaitingCalls(Arc<Mutex<CallActivity>>);

#[async_trait]
impl CallWatch for Mutex<CallActivity> {
    async fn read_until_closed(&self) {}

    fn activity(&self) -> CallActivity {
        *self.lock()
    }
}

#[async_trait]
impl DeliveryCalls for WaitingCalls {
    async fn prepare_attempt(&self) {}

    async fn interrupted(&self) -> &'static str {
        std::future::pending().await
    }

    fn open(&self) {}

    fn close(&self) {}

    fn finish(&self) {}

    fn extend(&self, _: Arc<dyn RunningHandler>) {}

    fn watch(&self) -> Option<Arc<dyn CallWatch>> {
        Some(self.0.clone())
    }

    async fn is_rejection_final(&self) -> bool {
        false
    }

    fn last_wait(&self) -> Option<Instant> {
        Some(Instant::now())
    }

    fn end_attempt(&self, _: bool) -> AttemptCalls {
        AttemptCalls::default()
    }

    fn take_missing(&self) -> Option<MissingCall> {
        Some(MissingCall::NotRecorded { call: "llm".into() })
    }

    async fn retried(&self, _: &FailedCall) {}
}

struct Pod {
    file: NamedTempFile,
    lingering: Lingering,
    /// Whether its application responds with a success.
    accepts: bool,
}

impl Pod {
    fn new() -> Self {
        let mut pod =
            Self { file: NamedTempFile::new().unwrap(), lingering: Lingering::default(), accepts: true };
        pod.file.as_file().set_len(FILE_BYTES as u64).unwrap();
        pod.restart_sidecar();
        pod
    }

    fn restart_sidecar(&mut self) {
        self.lingering = Lingering::resume(Table::open(self.file.path()).unwrap());
    }

    /// Starts a handler in the process `worker`, and returns its offset.
    fn respond(&mut self, position: u64, key: &str, calls: Option<Box<dyn DeliveryCalls>>) -> u64 {
        let slot = self.lingering.reserve(LIMIT, COMMANDS).unwrap().unwrap();
        let offset = slot.offset();
        let line = format!("R worker {key} {offset}.1:{position}:POST%20/jobs\n");
        self.file.as_file().write_all_at(line.as_bytes(), offset).unwrap();
        let record = slot.running().unwrap();
        self.lingering.add(Position(position), slot, record, self.accepts, calls);
        offset
    }

    fn end(&self, offset: u64) {
        self.file.as_file().write_all_at(b"E", offset).unwrap();
    }

    /// Lets a handler fail after its response. Returns what the log shows about its calls.
    fn fail(&mut self, position: u64) -> Arc<Mutex<CallActivity>> {
        let activity = Arc::<Mutex<CallActivity>>::default();
        let offset = self.respond(position, ANY_KEY, Some(Box::new(WaitingCalls(Arc::clone(&activity)))));
        self.file.as_file().write_all_at(b"E!", offset).unwrap();
        self.lingering.reap();
        activity
    }

    /// The first few commands whose calls this agent closes after `time`.
    async fn closed_after(&mut self, time: Duration) -> Vec<u64> {
        self.lingering.reap();
        tokio::time::advance(time).await;
        self.lingering.reap();
        let note = self.lingering.due_note(Position(u64::MAX), Duration::ZERO, false).unwrap_or_default();
        (1..9).filter(|command| note.includes(Position(*command))).collect()
    }
}

#[test]
fn a_handler_blocks_its_key_until_it_ends_even_after_a_restart_of_the_sidecar() {
    let mut pod = Pod::new();
    let keys = ["a", "b", ANY_KEY];
    let blocked = |pod: &Pod| keys.map(|key| pod.lingering.find(|handler| handler.blocks(key)).is_some());
    let keyed = pod.respond(1, "a", None);
    pod.restart_sidecar();
    assert_eq!((blocked(&pod), &pod.lingering.lost), ([true, false, true], &None));
    pod.end(keyed);
    assert_eq!(blocked(&pod), [false; 3]);
    pod.respond(2, ANY_KEY, None);
    assert_eq!(blocked(&pod), [true; 3]);
}

#[test]
fn only_a_worker_that_ends_within_a_handler_loses_the_state_until_the_rebuild() {
    let mut pod = Pod::new();
    let finished = pod.respond(1, ANY_KEY, None);
    pod.end(finished);
    pod.lingering.process_ended("worker");
    pod.respond(2, ANY_KEY, None);
    pod.lingering.process_ended("another");
    assert_eq!(pod.lingering.lost, None);
    pod.lingering.process_ended("worker");
    assert!(pod.lingering.lost.as_ref().unwrap().ends_with("position 2 (POST /jobs)"));

    pod.lingering.reset();
    assert_eq!(pod.lingering.lost, None);
    pod.restart_sidecar();
    assert!(pod.lingering.handlers().is_empty());
}

#[test]
fn a_handler_whose_calls_missed_the_sidecar_loses_the_state_and_closes_nothing() {
    let mut pod = Pod::new();
    let served = pod.respond(1, ANY_KEY, Some(Box::new(WaitingCalls::default())));
    pod.end(served);
    pod.lingering.reap();
    assert_eq!(pod.lingering.unrecorded_call.take().unwrap().request, "POST /jobs");
    pod.restart_sidecar();
    assert_eq!(pod.lingering.lost, None);

    let interrupted = pod.respond(2, ANY_KEY, Some(Box::new(WaitingCalls::default())));
    pod.end(interrupted);
    pod.restart_sidecar();
    pod.lingering.closing.end(Position(2), Duration::ZERO);
    assert_eq!(pod.lingering.lost.as_deref(), Some(CALLS_INTERRUPTED));
    assert_eq!(pod.lingering.due_note(Position(9), Duration::ZERO, false), None);
}

#[tokio::test(start_paused = true)]
async fn overdue_handlers_make_room_but_those_that_wait_for_calls_do_not() {
    let mut pod = Pod::new();
    for position in 0..SLOTS as u64 {
        pod.respond(position, ANY_KEY, None);
    }
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_err());
    tokio::time::advance(LIMIT).await;
    let calling: Vec<_> = (1000..)
        .take(COMMANDS)
        .map(|position| pod.respond(position, ANY_KEY, Some(Box::new(WaitingCalls::default()))))
        .collect();
    tokio::time::advance(LIMIT).await;
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_err());
    pod.end(calling[0]);
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_table_grows_with_the_overlap_and_a_new_sidecar_finds_the_added_slots() {
    let mut pod = Pod::new();
    for position in 0..SLOTS as u64 {
        pod.respond(position, ANY_KEY, None);
    }
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_err());
    assert!(pod.lingering.reserve(LIMIT, 1024).is_ok());
    assert!(pod.respond(SLOTS as u64, ANY_KEY, None) > FILE_BYTES as u64);
    pod.restart_sidecar();
    assert_eq!(pod.lingering.handlers.len(), SLOTS + 1);
    pod.lingering.reset();
    pod.restart_sidecar();
    assert!(pod.lingering.handlers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_fails_in_every_replica_is_closed_after_a_silence() {
    let mut pod = Pod::new();
    pod.fail(1);
    let succeeded = pod.respond(2, ANY_KEY, Some(Box::new(WaitingCalls::default())));
    pod.end(succeeded);
    assert_eq!(pod.closed_after(SILENCE * 3 / 4).await, [2]);
    assert_eq!(pod.lingering.open_calls(), [Position(1)].into());
    assert_eq!(pod.closed_after(SILENCE / 4).await, [1, 2]);
    assert_eq!(pod.lingering.failed.missed_call, None);
    pod.restart_sidecar();
    assert_eq!(pod.lingering.lost, None);
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_other_replicas_keep_a_failed_command_and_later_ones_open() {
    let mut pod = Pod::new();
    let [_, second, _] = [1, 2, 3].map(|position| pod.fail(position));
    for note in 10..20 {
        *second.lock() =
            CallActivity { last_note: Some(Position(note)), has_missed_call: true, is_closed: false };
        assert!(pod.closed_after(SILENCE / 2).await.iter().all(|command| *command == 1));
    }
    let report = pod.lingering.failed.missed_call.take().unwrap();
    assert!(report.message.contains("position 2 (POST /jobs) failed"), "{report:?}");

    second.lock().is_closed = true;
    assert_eq!(pod.closed_after(Duration::ZERO).await, [1, 2]);
    assert_eq!(pod.closed_after(SILENCE).await, [1, 2, 3]);
    assert!(pod.lingering.failed.is_empty() && pod.lingering.failed.missed_call.is_none());
}

#[test]
fn a_sidecar_that_restarts_while_a_failed_command_is_open_closes_nothing() {
    let mut pod = Pod::new();
    let [_, second] = [1, 2].map(|position| pod.fail(position));
    second.lock().is_closed = true;
    pod.lingering.reap();
    pod.restart_sidecar();
    pod.lingering.closing.end(Position(2), Duration::ZERO);
    assert_eq!(pod.lingering.due_note(Position(9), Duration::ZERO, false), None);
}

#[test]
fn an_exception_with_an_error_response_is_not_followed() {
    let mut pod = Pod::new();
    pod.accepts = false;
    pod.fail(1);
    assert!(pod.lingering.failed.is_empty() && !pod.lingering.closing.is_idle());
}

#[tokio::test(start_paused = true)]
async fn too_many_failures_hold_a_replica_back_only_if_the_others_do_better() {
    let mut pod = Pod::new();
    let activities: Vec<_> = (1..).take(MAX_FAILED + 1).map(|position| pod.fail(position)).collect();
    assert_eq!(pod.closed_after(Duration::ZERO).await, [1]);
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_ok());

    activities[1].lock().has_missed_call = true;
    pod.lingering.reap();
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_err());
    activities[1].lock().is_closed = true;
    pod.lingering.reap();
    assert!(pod.lingering.reserve(LIMIT, COMMANDS).is_ok());
}
