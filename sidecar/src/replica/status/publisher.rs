//! Shares the replica's status. Anyone may read it, but changing a part takes that part's [`Writer`].

use std::ops::Deref;
use std::sync::Arc;

use decree_wire::heartbeat::Trouble;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::progress::Progress;
use super::spare::SpareStrings;
use super::waiters::Waiters;
use super::{
    CatchUp, Checks, DeliveryStatus, Findings, Halted, Halts, KeylessCommands, LogEnd, LogFacts, Status,
};

#[derive(Debug, Default)]
pub(crate) struct Publisher {
    /// Never lock it while the progress is borrowed.
    status: Mutex<Status>,
    progress: watch::Sender<Progress>,
    pub(crate) waiters: Waiters,
}

/// Access to one part of the status, and to no other. It can be cloned only if the part can.
#[derive(Clone, Debug)]
pub(crate) struct Writer<T>(Arc<Publisher>, fn(&mut Status) -> &mut T);

/// The writer of each part, named for its owner.
pub(crate) struct Writers {
    pub(crate) checkpointer: Writer<CatchUp>,
    pub(crate) dispatcher: Writer<DeliveryStatus>,
    pub(crate) apply_loop: Writer<Halts>,
    pub(crate) log_observer: Writer<LogFacts>,
    pub(crate) keyless_counter: Writer<KeylessCommands>,
    pub(crate) monitor: Writer<Checks>,
    /// These two parts collect reports, from whatever queries the log or checks the application.
    pub(crate) end: Writer<LogEnd>,
    pub(crate) findings: Writer<Findings>,
}

impl Publisher {
    pub(crate) fn new() -> (Arc<Self>, Writers) {
        let shared = Arc::new(Self::default());
        let writers = Writers {
            checkpointer: Writer(Arc::clone(&shared), |status| &mut status.catch_up),
            dispatcher: Writer(Arc::clone(&shared), |status| &mut status.delivery),
            apply_loop: Writer(Arc::clone(&shared), |status| &mut status.halts),
            log_observer: Writer(Arc::clone(&shared), |status| &mut status.log),
            keyless_counter: Writer(Arc::clone(&shared), |status| &mut status.keyless),
            monitor: Writer(Arc::clone(&shared), |status| &mut status.checks),
            end: Writer(Arc::clone(&shared), |status| &mut status.end),
            findings: Writer(Arc::clone(&shared), |status| &mut status.findings),
        };
        (shared, writers)
    }

    pub(crate) fn read(&self) -> impl Deref<Target = Status> {
        self.status.lock()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(crate) fn progress(&self) -> watch::Ref<'_, Progress> {
        self.progress.borrow()
    }

    /// Publishes the progress at this moment, and wakes the subscribers even if it is unchanged.
    pub(crate) fn notify(&self) {
        let mut status = self.status.lock();
        let old = self.progress.send_replace(status.progress(Instant::now()));
        status.spare = SpareStrings::of(old);
    }

    /// Publishes the progress at this moment, if it has changed.
    pub(crate) fn refresh(&self) {
        self.publish(&mut self.status.lock());
    }

    /// Also tells the waiters if a halt has begun or ended.
    fn publish_change(&self, status: &mut Status, halt_before: Option<Trouble>) {
        match status.refusal() {
            halt if halt == halt_before.as_ref() => {}
            Some(trouble) if status.halt().is_none() => {
                tracing::info!(reason = trouble.reason, "{}", trouble.message);
                self.waiters.halt(trouble);
            }
            Some(trouble) => {
                tracing::error!(reason = trouble.reason, detail = trouble.message, "the replica halted");
                self.waiters.halt(trouble);
            }
            None => {
                tracing::info!("the replica resumed");
                self.waiters.clear_halt();
            }
        }
        self.publish(status);
    }

    fn publish(&self, status: &mut Status) {
        let new = status.progress(Instant::now());
        self.progress.send_if_modified(|progress| {
            let is_changed = *progress != new;
            status.spare = SpareStrings::of(std::mem::replace(progress, new));
            is_changed
        });
    }
}

impl<T> Writer<T> {
    /// Changes the part and publishes the progress. A halt fails all waiters.
    pub(crate) fn update(&self, change: impl FnOnce(&mut T)) {
        let Self(publisher, part) = self;
        let mut status = publisher.status.lock();
        let halt_before = status.refusal().cloned();
        change(part(&mut status));
        publisher.publish_change(&mut status, halt_before);
    }

    /// Locks the part, for a change that the progress need not show before its next update.
    pub(crate) fn lock(&self) -> MappedMutexGuard<'_, T> {
        MutexGuard::map(self.0.status.lock(), self.1)
    }
}

impl Writer<Halts> {
    pub(crate) fn set_halted(&self, halted: Option<Halted>) {
        self.update(|halts| halts.halted = halted);
    }

    pub(crate) fn set_waiting(&self, trouble: Option<Trouble>) {
        self.update(|halts| halts.waiting = trouble);
    }
}
