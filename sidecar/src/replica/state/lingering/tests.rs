//! Tests of lingering handlers, with a real table that the test writes as a hook would.

use std::os::unix::fs::FileExt;

use async_trait::async_trait;
use tempfile::NamedTempFile;

use super::*;
use crate::hook::table::{FILE_BYTES, SLOTS};
use crate::protocol::calls::FailedCall;
use crate::replica::ports::calls::AttemptCalls;

const LIMIT: Duration = Duration::from_secs(30);

/// Calls of which one is always pending, and one has no record.
#[derive(Debug)]
struct WaitingCalls;

#[async_trait]
impl DeliveryCalls for WaitingCalls {
    fn open(&self) {}

    fn close(&self) {}

    fn extend(&self, _: Arc<dyn RunningHandler>) {}

    fn last_wait(&self) -> Option<Instant> {
        Some(Instant::now())
    }

    fn end_attempt(&self, _: bool) -> AttemptCalls {
        AttemptCalls::default()
    }

    fn take_missing(&self) -> Option<MissingCall> {
        Some(MissingCall::NotRecorded { upstream: "llm".into() })
    }

    async fn retried(&self, _: &FailedCall) {}
}

struct Pod {
    file: NamedTempFile,
    lingering: Lingering,
}

impl Pod {
    fn new() -> Self {
        let mut pod = Self { file: NamedTempFile::new().unwrap(), lingering: Lingering::default() };
        pod.file.as_file().set_len(FILE_BYTES as u64).unwrap();
        pod.restart_sidecar();
        pod
    }

    fn restart_sidecar(&mut self) {
        self.lingering = Lingering::resume(Table::open(self.file.path()).unwrap());
    }

    /// Starts a handler in the process `worker`, and returns its offset.
    fn respond(&mut self, position: u64, key: &str, calls: Option<Box<dyn DeliveryCalls>>) -> u64 {
        let slot = self.lingering.reserve(LIMIT).unwrap().unwrap();
        let offset = slot.offset();
        let line = format!("R worker {key} {offset}.1:{position}:POST%20/jobs\n");
        self.file.as_file().write_all_at(line.as_bytes(), offset).unwrap();
        let record = slot.running().unwrap();
        self.lingering.add(Position(position), slot, record, calls);
        offset
    }

    fn end(&self, offset: u64) {
        self.file.as_file().write_all_at(b"E", offset).unwrap();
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
    let served = pod.respond(1, ANY_KEY, Some(Box::new(WaitingCalls)));
    pod.end(served);
    pod.lingering.reap();
    assert_eq!(pod.lingering.unrecorded_call.take().unwrap().request, "POST /jobs");
    pod.restart_sidecar();
    assert_eq!(pod.lingering.lost, None);

    let interrupted = pod.respond(2, ANY_KEY, Some(Box::new(WaitingCalls)));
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
    assert!(pod.lingering.reserve(LIMIT).is_err());
    tokio::time::advance(LIMIT).await;
    let calling: Vec<_> = (1000..)
        .take(MAX_CALLING)
        .map(|position| pod.respond(position, ANY_KEY, Some(Box::new(WaitingCalls))))
        .collect();
    tokio::time::advance(LIMIT).await;
    assert!(pod.lingering.reserve(LIMIT).is_err());
    pod.end(calling[0]);
    assert!(pod.lingering.reserve(LIMIT).is_ok());
}
