//! Stops an agent's writes before the log is made read-only.
//!
//! A client that waits only for the commit is acknowledged before any replica has decided its command. The operator
//! therefore appends the read-only settings only after every agent has closed its gate and finished its writes.

use std::sync::Arc;

use decree_wire::heartbeat::{Trouble, reason};
use parking_lot::Mutex;

/// Admits writes until it is closed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteGate(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    writes: usize,
}

/// A write in progress. Hold it until the write is durable or has failed.
#[derive(Debug)]
pub(crate) struct WritePermit<'a>(&'a WriteGate);

impl WriteGate {
    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.0.lock().is_closed = is_closed;
    }

    pub(crate) fn enter(&self) -> Result<WritePermit<'_>, Trouble> {
        let mut state = self.0.lock();
        if state.is_closed {
            return Err(read_only());
        }
        state.writes += 1;
        Ok(WritePermit(self))
    }

    /// Whether the gate is closed and no write is in progress.
    pub(crate) fn is_drained(&self) -> bool {
        let state = self.0.lock();
        state.is_closed && state.writes == 0
    }
}

impl Drop for WritePermit<'_> {
    fn drop(&mut self) {
        self.0.0.lock().writes -= 1;
    }
}

/// What a client is told.
pub(super) fn read_only() -> Trouble {
    let message = "The engine is read-only, and the write was not applied. Retry it with the same ID later, or at the \
                   engine that replaces this one.";
    Trouble { reason: reason::READ_ONLY.into(), message: message.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_gate_refuses_new_writes_and_is_drained_after_the_last_earlier_one() {
        let gate = WriteGate::default();
        let earlier = gate.enter().unwrap();
        gate.set_closed(true);
        assert_eq!(gate.enter().unwrap_err().reason, "ReadOnly");
        assert!(!gate.is_drained());
        drop(earlier);
        assert!(gate.is_drained());
        gate.set_closed(false);
        assert!(!gate.is_drained() && gate.enter().is_ok());
    }
}
