//! Starts tasks whose types are erased.
//!
//! tokio instantiates its task machinery, about a hundred functions, up to four times for each type that is spawned. One
//! more allocation for each task saves compiling all those copies.

use std::any::Any;

use futures::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

type Output = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(erase(task))
}

/// Prepares a task for another way of spawning it, such as a `JoinSet`.
pub(crate) fn erase<T>(task: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    Box::pin(task)
}

/// Like [`tokio::task::spawn_blocking`]: `work` runs whether or not the result is awaited.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    let work: Box<dyn FnOnce() -> Output + Send> = Box::new(move || Box::new(work()));
    let task = tokio::task::spawn_blocking(work);
    async move { Ok(*task.await?.downcast().expect("the task returns what `work` returns")) }
}
