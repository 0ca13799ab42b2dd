//! Coordinates barrier reads with commands that overlap.
//!
//! A read with a key proceeds once the earlier commands with that key have finished. A read without a key suspends the
//! overlap.

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Weak};

use decree_wire::key::Key;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// Further readers of a key wait for every earlier command.
const MAX_KEY_READERS: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ReadGate {
    pub(crate) order: Mutex<Order>,
    key_readers: Mutex<Vec<(Key, Position, oneshot::Sender<()>)>>,
    pub(crate) changed: Notify,
    /// The latest log time of a command that has finished before an earlier one.
    pub(crate) newest_early: AtomicI64,
}

/// The driver holds its lock while it chooses the commands to start.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// The furthest command that this pass over the log has started.
    pub(crate) started: Position,
    holds: Vec<Weak<Position>>,
}

/// While it exists, the commands after its position are delivered one at a time, in log order.
#[derive(Debug)]
pub(crate) struct PrefixGuard {
    // Dropped first, so that the driver no longer finds it when it wakes.
    position: Arc<Position>,
    _wake: WakeOnDrop,
}

#[derive(Debug)]
struct WakeOnDrop(Arc<ReadGate>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.changed.notify_one();
    }
}

impl PrefixGuard {
    /// Once the replica has passed this position, the application's state is that of a prefix of the log.
    pub(crate) fn position(&self) -> Position {
        *self.position
    }
}

impl Order {
    pub(crate) fn overlap_until(&self) -> Option<Position> {
        self.holds.iter().filter_map(Weak::upgrade).map(|position| *position).min()
    }
}

impl ReadGate {
    pub(crate) fn hold(self: &Arc<Self>, barrier: Position) -> PrefixGuard {
        let mut order = self.order.lock();
        let position = Arc::new(barrier.max(order.started));
        order.holds.retain(|hold| hold.strong_count() > 0);
        order.holds.push(Arc::downgrade(&position));
        PrefixGuard { position, _wake: WakeOnDrop(Arc::clone(self)) }
    }

    /// Gets a value only while commands overlap, so the caller must also wait for the replica to pass `barrier`.
    pub(crate) fn wait_for_key(&self, key: Key, barrier: Position) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut readers = self.key_readers.lock();
        readers.retain(|(.., reader)| !reader.is_closed());
        if readers.len() < MAX_KEY_READERS {
            readers.push((key, barrier, sender));
            self.changed.notify_one();
        }
        receiver
    }

    pub(crate) fn release_readers(&self, is_settled: impl Fn(Key, Position) -> bool) {
        for (.., reader) in self.key_readers.lock().extract_if(.., |(key, at, _)| is_settled(*key, *at)) {
            let _ = reader.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn is_driver_woken(gate: &ReadGate) -> bool {
        gate.changed.notified().now_or_never().is_some()
    }

    #[test]
    fn a_hold_covers_every_started_command_and_the_earliest_one_limits_the_overlap() {
        let gate = Arc::new(ReadGate::default());
        gate.order.lock().started = Position(7);
        let first = gate.hold(Position(3));
        let second = gate.hold(Position(9));
        assert_eq!((first.position(), second.position()), (Position(7), Position(9)));
        let observe = || (gate.order.lock().overlap_until(), is_driver_woken(&gate));
        assert_eq!(observe(), (Some(Position(7)), false));
        drop(first);
        assert_eq!(observe(), (Some(Position(9)), true));
        drop(second);
        assert_eq!(observe(), (None, true));
    }

    #[test]
    fn a_reader_is_released_once_its_key_is_settled_at_its_barrier() {
        let gate = ReadGate::default();
        let [released, other] = ["a", "b"].map(|key| Key::of(key).unwrap());
        let readers =
            [(released, 3), (released, 5), (other, 3)].map(|(key, at)| gate.wait_for_key(key, Position(at)));
        assert!(is_driver_woken(&gate));
        gate.release_readers(|key, barrier| key == released && barrier <= Position(4));
        let waits = Err(TryRecvError::Empty);
        assert_eq!(readers.map(|mut reader| reader.try_recv()), [Ok(()), waits.clone(), waits]);
    }

    #[test]
    fn readers_are_bounded_and_canceled_ones_free_their_slots() {
        let gate = ReadGate::default();
        let key = Key::of("a").unwrap();
        let wait = || gate.wait_for_key(key, Position(1));
        let mut readers: Vec<_> = (0..MAX_KEY_READERS).map(|_| wait()).collect();
        assert_eq!(wait().try_recv(), Err(TryRecvError::Closed));
        readers.pop();
        assert_eq!(wait().try_recv(), Err(TryRecvError::Empty));
    }
}
