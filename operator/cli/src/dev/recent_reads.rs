//! The last reads that the front has relayed to one copy, and when. They show which read has written a file.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

const MAX_READS: usize = 512;
/// A file's timestamp comes from a coarser clock, and a handler may commit just after it has responded.
const SLACK: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, Default)]
pub(super) struct RecentReads(Arc<Mutex<VecDeque<Read>>>);

#[derive(Clone, Debug)]
struct Read {
    /// The method and the path.
    request: String,
    started: SystemTime,
    ended: SystemTime,
}

impl RecentReads {
    /// Adds a read that has just been answered.
    pub(super) fn push(&self, request: String, started: SystemTime) {
        let mut reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reads.truncate(MAX_READS - 1);
        reads.push_front(Read { request, started, ended: SystemTime::now() });
    }

    /// The methods and paths of the reads that ended after `time`.
    pub(super) fn since(&self, time: SystemTime) -> Vec<String> {
        let reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reads.iter().take_while(|read| read.ended >= time).map(|read| read.request.clone()).collect()
    }

    /// A read after `since` that was running when a file was last `written`.
    ///
    /// A request that also ran before that, and afterward without writing, is a poll and does not count.
    pub(super) fn possible_writer(&self, since: SystemTime, written: SystemTime) -> Option<String> {
        let reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = || reads.iter().take_while(|read| read.ended >= since);
        let is_poll = |request: &str| {
            let repeats = || recent().filter(|read| read.request == request);
            repeats().any(|read| read.is_before(written)) && repeats().any(|read| read.is_after(written))
        };
        let mut running = recent().filter(|read| !read.is_before(written) && !read.is_after(written));
        running.find(|read| !is_poll(&read.request)).map(|read| read.request.clone())
    }
}

impl Read {
    fn is_before(&self, time: SystemTime) -> bool {
        self.ended + SLACK < time
    }

    fn is_after(&self, time: SystemTime) -> bool {
        self.started - SLACK > time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_was_running_is_a_possible_writer_unless_it_is_a_poll() {
        let at = |seconds: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let reads = [("poll", 30), ("poll", 20), ("open", 22), ("poll", 10)].map(|(request, start)| Read {
            request: request.into(),
            started: at(start),
            ended: at(start + 5),
        });
        let reads = RecentReads(Arc::new(Mutex::new(reads.into())));
        for (written, expected) in [(17, None), (21, None), (23, Some("open")), (31, Some("poll"))] {
            assert_eq!(reads.possible_writer(at(0), at(written)).as_deref(), expected, "{written}");
        }
    }
}
