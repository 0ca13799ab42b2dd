//! Checks that every read of a counter includes the increments that were acknowledged before it began.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::{Mutex, RwLock};

use crate::client::{Client, Request};
use crate::util::threads::join;
use crate::util::wait;

/// Clients do not wait long for a pod that is cut off.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(20);
const WRITERS: usize = 2;
const READERS: usize = 3;

/// Clients without cookies, which send their requests to the pods' own proxies.
#[derive(Debug, Default)]
pub struct FreshReads {
    pods: RwLock<Vec<Client>>,
    /// The highest count in a response to an increment.
    acknowledged: AtomicU64,
    served: AtomicUsize,
    refused: AtomicUsize,
    stale: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl FreshReads {
    /// Sends the following requests to these base URLs.
    pub fn set_pods(&self, pods: impl IntoIterator<Item = String>) {
        *self.pods.write() =
            pods.into_iter().map(|base| Client::with_timeout(base, ATTEMPT_TIMEOUT)).collect();
    }

    /// Runs `faults` under load, and fails if a read was stale. `target` gives the target of the increment with a number.
    pub fn during(&self, target: fn(usize) -> String, faults: impl FnOnce() -> Result<()>) -> Result<()> {
        let result = std::thread::scope(|scope| {
            let writers = (0..WRITERS).map(|writer| scope.spawn(move || self.write(writer, target)));
            let readers = (0..READERS).map(|pod| scope.spawn(move || self.keep_reading(pod)));
            let clients: Vec<_> = writers.chain(readers).collect();
            let result = faults();
            self.stop.store(true, Ordering::SeqCst);
            clients.into_iter().try_for_each(join).and(result)
        });
        let [served, refused] = [&self.served, &self.refused].map(|count| count.load(Ordering::SeqCst));
        println!(
            "{} writes, {served} reads served, {refused} refused",
            self.acknowledged.load(Ordering::SeqCst)
        );
        let stale = self.stale.lock();
        ensure!(stale.is_empty(), "{} of {served} reads were stale: {}", stale.len(), stale[0]);
        result
    }

    /// Waits for `count` further increments, and as many reads.
    pub fn wait_more(&self, count: usize, timeout: Duration) -> Result<()> {
        let done = || (self.acknowledged.load(Ordering::SeqCst) as usize, self.served.load(Ordering::SeqCst));
        let (writes, reads) = done();
        wait::until(format!("{count} more writes and reads"), timeout, || {
            let now = done();
            ensure!(now.0 >= writes + count && now.1 >= reads + count, "{now:?} since {:?}", (writes, reads));
            Ok(Some(()))
        })
    }

    fn pod(&self, number: usize) -> Client {
        let pods = self.pods.read();
        pods[number % pods.len()].clone()
    }

    /// A failed write is retried at the next pod. The pod after that gets a read at once.
    fn write(&self, writer: usize, target: fn(usize) -> String) {
        let mut number = writer;
        for pod in (writer..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            let request = Request::post_token(&target(number), &format!("token-{number}"));
            if let Ok(count) = count(&self.pod(pod), &request) {
                self.acknowledged.fetch_max(count, Ordering::SeqCst);
                number += WRITERS;
                self.read(pod + 1);
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn keep_reading(&self, pod: usize) {
        while !self.stop.load(Ordering::SeqCst) {
            self.read(pod);
            std::thread::sleep(PAUSE);
        }
    }

    fn read(&self, pod: usize) {
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        let client = self.pod(pod);
        let Ok(count) =
            count(&client, &Request { method: "GET", path: "/count".into(), ..Request::default() })
        else {
            self.refused.fetch_add(1, Ordering::SeqCst);
            return;
        };
        self.served.fetch_add(1, Ordering::SeqCst);
        if count < acknowledged {
            self.stale
                .lock()
                .push(format!("{client:?} returned {count} after {acknowledged} was acknowledged"));
        }
    }
}

fn count(client: &Client, request: &Request) -> Result<u64> {
    let reply = client.send(request)?;
    ensure!(reply.status == 200, "{reply:?}");
    reply.json()?["count"].as_u64().context("find the count")
}
