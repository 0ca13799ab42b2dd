//! Varies a copy's timing by stopping and continuing its processes at random, as a CPU limit would.
//!
//! Timers and responses that would have arrived one after another then arrive together, in any language.

use std::net::Ipv6Addr;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::dev::agent::Agent;

/// The period of a Kubernetes CPU limit.
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The longest time between two pauses at first.
const INITIAL_RUN: Duration = Duration::from_millis(5);
/// That time grows by the replay's duration divided by this, so that a long history still ends soon.
const RUN_GROWTH_DIVISOR: u32 = 200;
/// Short, because the replay begins as soon as the application listens.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A stopped process group, which continues when this is dropped.
struct Stopped(Pid);

impl Stopped {
    fn new(group: Pid) -> Option<Self> {
        kill_process_group(group, Signal::STOP).ok().map(|()| Self(group))
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // This fails only if the processes have been killed.
        let _ = kill_process_group(self.0, Signal::CONT);
    }
}

/// Pauses the agent's next application, once that listens. Runs until dropped.
pub(super) async fn run(agent: &Agent) -> std::convert::Infallible {
    let old_pid = agent.application_pid.get();
    let addresses = [agent.application, (Ipv6Addr::LOCALHOST, agent.application.port()).into()];
    let group = || {
        let pid = agent.application_pid.get().filter(|pid| Some(*pid) != old_pid)?;
        Pid::from_raw(pid.cast_signed())
    };
    while group().is_none() || TcpStream::connect(&addresses[..]).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    let started = Instant::now();
    loop {
        let stopped = group().and_then(Stopped::new);
        sleep(random_up_to(MAX_PAUSE)).await;
        drop(stopped);
        sleep(random_up_to(INITIAL_RUN + started.elapsed() / RUN_GROWTH_DIVISOR)).await;
    }
}

fn random_up_to(limit: Duration) -> Duration {
    let [random, ..] = uuid::Uuid::new_v4().into_bytes();
    limit * u32::from(random) / u32::from(u8::MAX)
}
