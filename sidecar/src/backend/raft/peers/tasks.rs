//! A hyper executor whose tasks are aborted when their connection ends.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinSet;

/// Executor for the tasks of one connection. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Tasks(Arc<Mutex<JoinSet<()>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Tasks {
    fn execute(&self, task: F) {
        let mut tasks = self.0.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

/// Aborts all of the executor's tasks on drop.
#[derive(Debug)]
pub(super) struct AbortGuard(pub(super) Tasks);

impl Drop for AbortGuard {
    fn drop(&mut self) {
        self.0.0.lock().abort_all();
    }
}
