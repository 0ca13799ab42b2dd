//! Background reads, which must not change what commands do.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::client::{Client, Request};
use crate::util::threads::stop_after;

/// The pause between the first client's reads. Later ones pause longer, so that no two replicas get the same reads.
const PAUSE: Duration = Duration::from_millis(20);

/// Runs `work` while each client keeps reading `path`. Fails if a client never got status 200.
pub fn during_reads<T>(clients: &[Client], path: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let is_done = AtomicBool::new(false);
    let request = Request { method: "GET", path: path.into(), ..Request::default() };
    let read = |client: &Client, pause| {
        let mut has_succeeded = false;
        loop {
            has_succeeded |= client.send(&request).is_ok_and(|reply| reply.status == 200);
            if is_done.load(Ordering::Relaxed) {
                return has_succeeded;
            }
            std::thread::sleep(pause);
        }
    };
    std::thread::scope(|scope| {
        let readers: Vec<_> = (1..)
            .zip(clients)
            .map(|(number, client)| scope.spawn(move || read(client, PAUSE * number)))
            .collect();
        let value = stop_after(&is_done, work)?;
        ensure!(
            readers.into_iter().all(|reader| reader.join().unwrap_or(false)),
            "GET {path} never succeeded"
        );
        Ok(value)
    })
}
