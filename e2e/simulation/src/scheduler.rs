//! Polls tasks one at a time, in an order that the seed decides. Time passes only while none is ready.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::time::Sleep;
use tracing::Span;

/// A task that ends with `Some` has failed, for that reason.
pub(crate) type Task = Pin<Box<dyn Future<Output = Option<String>>>>;

/// The pod that a task runs in, by its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Pod(usize),
    Voter(usize),
}

/// The tasks that were woken. It is a set, because the order of wake-ups is not deterministic.
#[derive(Default)]
struct Ready {
    tasks: BTreeSet<u64>,
    scheduler: Option<Waker>,
}

struct TaskWaker {
    id: u64,
    ready: Arc<Mutex<Ready>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock();
        ready.tasks.insert(self.id);
        if let Some(waker) = ready.scheduler.take() {
            waker.wake();
        }
    }
}

struct Entry {
    owner: Owner,
    task: Task,
    waker: Waker,
    span: Span,
}

/// One poll of one task.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) task: u64,
    pub(crate) owner: Owner,
    pub(crate) failure: Option<String>,
}

pub(crate) struct Scheduler {
    rng: Rng,
    spawned: u64,
    tasks: BTreeMap<u64, Entry>,
    ready: Arc<Mutex<Ready>>,
}

impl Scheduler {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, spawned: 0, tasks: BTreeMap::new(), ready: Arc::default() }
    }

    pub(crate) fn spawn(&mut self, owner: Owner, span: Span, task: Task) {
        self.spawned += 1;
        let waker = Waker::from(Arc::new(TaskWaker { id: self.spawned, ready: self.ready.clone() }));
        waker.wake_by_ref();
        self.tasks.insert(self.spawned, Entry { owner, task, waker, span });
    }

    /// Drops all tasks of `owner`.
    pub(crate) fn kill(&mut self, owner: Owner) {
        self.tasks.retain(|_, entry| entry.owner != owner);
    }

    /// Drops all tasks of the pod at `index`, and renumbers the pods after it.
    pub(crate) fn remove_pod(&mut self, index: usize) {
        self.kill(Owner::Pod(index));
        for entry in self.tasks.values_mut() {
            if let Owner::Pod(other) = &mut entry.owner
                && *other > index
            {
                *other -= 1;
            }
        }
    }

    /// Waits for a task to be ready and polls it once. Returns `None` if `deadline` comes first.
    pub(crate) async fn step(&mut self, mut deadline: Pin<&mut Sleep>) -> Option<Step> {
        poll_fn(|context| {
            while let Some(id) = self.take_ready(context.waker()) {
                let Some(Entry { owner, task, waker, span }) = self.tasks.get_mut(&id) else { continue };
                let mut step = Step { task: id, owner: *owner, failure: None };
                if let Poll::Ready(failure) =
                    span.in_scope(|| task.as_mut().poll(&mut Context::from_waker(waker)))
                {
                    step.failure = failure;
                    self.tasks.remove(&id);
                }
                return Poll::Ready(Some(step));
            }
            deadline.as_mut().poll(context).map(|()| None)
        })
        .await
    }

    fn take_ready(&mut self, scheduler: &Waker) -> Option<u64> {
        let mut ready = self.ready.lock();
        if ready.tasks.is_empty() {
            ready.scheduler = Some(scheduler.clone());
            return None;
        }
        let id = *ready.tasks.iter().nth(self.rng.usize(..ready.tasks.len()))?;
        ready.tasks.take(&id)
    }
}
