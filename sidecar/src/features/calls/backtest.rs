//! Counts and limits the live calls of a backtest: those that have no record, and go to the upstream.

use std::fs::OpenOptions;
use std::io::{self, Seek, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use decree_wire::document::backtest::LiveCalls;

use crate::protocol::call_request::RequestHash;

#[derive(Debug)]
pub(crate) struct CallBudget {
    settings: LiveCalls,
    is_exceeded: AtomicBool,
}

impl CallBudget {
    pub(super) fn new(settings: LiveCalls) -> Self {
        Self { settings, is_exceeded: AtomicBool::new(false) }
    }

    pub(super) fn covers(&self, request: &RequestHash) -> bool {
        self.settings.upstreams.contains(request.stand_in.as_ref().unwrap_or(&request.upstream))
    }

    /// Counts a call. It must not be made if this fails.
    pub(crate) fn take(&self) -> io::Result<()> {
        let mut counter = OpenOptions::new().create(true).append(true).open(&self.settings.counter)?;
        counter.write_all(b".")?;
        // Appends are atomic, so parallel calls get different offsets.
        if counter.stream_position()? > self.settings.limit {
            self.is_exceeded.store(true, Ordering::SeqCst);
            return Err(io::Error::other("the backtest has reached --max-calls"));
        }
        Ok(())
    }

    /// Whether the limit has refused a call.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_calls_stay_within_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let settings =
            LiveCalls { limit: 100, counter: directory.path().join("calls"), ..LiveCalls::default() };
        let budget = CallBudget::new(settings);
        let call = || (0..50).map(|_| budget.take()).filter(Result::is_ok).count();
        let made = std::thread::scope(|scope| {
            [(); 8].map(|()| scope.spawn(call)).map(|thread| thread.join().unwrap())
        });
        assert_eq!((made.iter().sum::<usize>(), budget.is_exceeded()), (100, true));
    }
}
