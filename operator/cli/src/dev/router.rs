//! Chooses the agent for a client's connection or request, and holds clients back during a step of a handover.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a client waits for a ready agent. It then goes to any sidecar, whose 503 explains the problem.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The agents of one class, by their index in it.
#[derive(Clone, Debug)]
pub(super) struct Router(watch::Sender<Routes>);

#[derive(Debug, Default)]
struct Routes {
    targets: Vec<Target>,
    /// The agent that is being replaced.
    withdrawn: Option<usize>,
    /// The agent that lags on purpose.
    avoided: Option<usize>,
    holds: usize,
    longest_hold: Duration,
}

#[derive(Debug)]
struct Target {
    address: SocketAddr,
    is_ready: bool,
    leases: usize,
}

/// A connection or request in progress at one agent.
#[derive(Debug)]
pub(super) struct Lease {
    router: Router,
    pub(super) index: usize,
}

/// No new lease is granted until this is dropped. Its owner limits the time.
#[derive(Debug)]
pub(super) struct Hold {
    router: Router,
    since: Instant,
}

impl Routes {
    /// All agents from the best to the worst, starting at `preferred` among equals.
    fn order(&self, preferred: usize) -> Vec<usize> {
        let mut order: Vec<_> = (preferred..self.targets.len()).chain(0..preferred).collect();
        order.sort_by_key(|index| {
            (!self.targets[*index].is_ready, self.withdrawn == Some(*index), self.avoided == Some(*index))
        });
        order
    }
}

impl Router {
    pub(super) fn new(addresses: impl Iterator<Item = SocketAddr>) -> Self {
        let targets = addresses.map(|address| Target { address, is_ready: false, leases: 0 }).collect();
        Self(watch::Sender::new(Routes { targets, ..Routes::default() }))
    }

    /// Sends clients to this agent only if every other is unready or withdrawn.
    pub(super) fn avoiding(self, index: Option<usize>) -> Self {
        self.0.send_modify(|routes| routes.avoided = index);
        self
    }

    pub(super) fn set_ready(&self, ready: impl Iterator<Item = bool>) {
        self.0.send_modify(|routes| {
            for (target, is_ready) in routes.targets.iter_mut().zip(ready) {
                target.is_ready = is_ready;
            }
        });
    }

    /// Sends clients to this agent only if no other is ready.
    pub(super) fn set_withdrawn(&self, index: Option<usize>) {
        self.0.send_modify(|routes| routes.withdrawn = index);
    }

    pub(super) fn hold(&self) -> Hold {
        self.0.send_modify(|routes| routes.holds += 1);
        Hold { router: self.clone(), since: Instant::now() }
    }

    /// The longest hold since the last call.
    pub(super) fn take_longest_hold(&self) -> Duration {
        let mut longest = Duration::ZERO;
        self.0.send_modify(|routes| longest = std::mem::take(&mut routes.longest_hold));
        longest
    }

    /// Waits until this agent has no lease, or with `None` until no agent has one. The caller limits the time.
    pub(super) async fn idle(&self, index: Option<usize>) {
        self.wait(|routes| match index {
            Some(index) => routes.targets[index].leases == 0,
            None => routes.targets.iter().all(|target| target.leases == 0),
        })
        .await;
    }

    pub(super) async fn lease(&self, preferred: usize) -> Lease {
        loop {
            self.wait(|routes| routes.holds == 0).await;
            let any_ready = self.wait(|routes| routes.targets.iter().any(|target| target.is_ready));
            let _ = timeout(READY_TIMEOUT, any_ready).await;
            let mut chosen = None;
            self.0.send_modify(|routes| {
                if routes.holds == 0 {
                    let index = routes.order(preferred)[0];
                    routes.targets[index].leases += 1;
                    chosen = Some(index);
                }
            });
            if let Some(index) = chosen {
                return Lease { router: self.clone(), index };
            }
        }
    }

    async fn wait(&self, condition: impl FnMut(&Routes) -> bool) {
        // Cannot fail, because `self` owns a sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}

impl Lease {
    /// Connects to the best agent that accepts, and moves the lease there.
    pub(super) async fn connect(&mut self) -> Result<TcpStream> {
        let addresses: Vec<_> = {
            let routes = self.router.0.borrow();
            routes.order(self.index).into_iter().map(|index| routes.targets[index].address).collect()
        };
        let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&addresses[..])).await??;
        stream.set_nodelay(true)?;
        let address = stream.peer_addr()?;
        self.router.0.send_modify(|routes| {
            routes.targets[self.index].leases -= 1;
            self.index =
                routes.targets.iter().position(|target| target.address == address).unwrap_or(self.index);
            routes.targets[self.index].leases += 1;
        });
        Ok(stream)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.router.0.send_modify(|routes| routes.targets[self.index].leases -= 1);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.router.0.send_modify(|routes| {
            routes.holds -= 1;
            routes.longest_hold = routes.longest_hold.max(self.since.elapsed());
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn router(ready: [bool; 3]) -> Router {
        let router = Router::new((1..=3).map(|port| SocketAddr::from(([127, 0, 0, 1], port))));
        router.set_ready(ready.into_iter());
        router
    }

    #[tokio::test]
    async fn an_avoided_agent_gets_clients_only_as_a_last_resort() {
        let router = router([true, false, true]).avoiding(Some(2));
        assert_eq!(router.lease(2).await.index, 0);
        router.set_withdrawn(Some(0));
        assert_eq!(router.lease(0).await.index, 2);
    }

    #[tokio::test]
    async fn a_withdrawn_agent_finishes_its_requests_and_gets_no_new_one() {
        let router = router([true, false, true]);
        let running = router.lease(0).await;
        router.set_withdrawn(Some(0));
        assert_eq!((running.index, router.lease(0).await.index), (0, 2));
        assert!(router.idle(Some(0)).now_or_never().is_none());
        drop(running);
        assert!(router.idle(None).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_request_goes_to_an_agent_that_is_ready_after_the_hold() {
        let router = router([true, false, false]);
        let hold = router.hold();
        let mut lease = Box::pin(router.lease(0));
        assert!(timeout(READY_TIMEOUT * 2, &mut lease).await.is_err());
        router.set_ready([false, true, false].into_iter());
        drop(hold);
        assert_eq!(lease.await.index, 1);
    }
}
