//! Runs long computations beside the sidecar's other work, without starving that.
//!
//! A low priority is not enough. Once a container has used its CPU quota, the kernel stops all of its threads, including
//! Raft's. A job therefore sleeps at its [`checkpoint`]s, so that all jobs together use at most half of the quota, and at
//! most half a core.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::{ambient, task};

/// The unit of CPU times in `/proc`, and how long a job runs between two sleeps.
const TICK: Duration = Duration::from_millis(10);
/// How much of a wait for the disk or for a core counts as sleep.
const MAX_CREDIT: Duration = Duration::from_millis(40);

/// The number of jobs that share the CPU time.
static RUNNING: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// Set on a job's thread.
    static THROTTLE: RefCell<Option<Throttle>> = const { RefCell::new(None) };
}

/// A running computation. Dropping it makes its next checkpoint fail.
#[derive(Debug)]
pub(crate) struct Job<T> {
    signals: Arc<Signals>,
    receiver: oneshot::Receiver<Finished<T>>,
    result: Option<io::Result<Finished<T>>>,
}

#[derive(Debug)]
pub(crate) struct Finished<T> {
    pub(crate) output: T,
    pub(crate) cpu_time: Duration,
}

#[derive(Debug, Default)]
struct Signals {
    is_canceled: AtomicBool,
    is_urgent: AtomicBool,
}

impl<T: Send + 'static> Job<T> {
    pub(crate) fn spawn(work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, receiver) = oneshot::channel();
        let signals = Arc::new(Signals::default());
        let mut job = Self { signals: signals.clone(), receiver, result: None };
        if let Some(duration) = ambient::simulated_job_duration() {
            task::spawn(async move {
                tokio::time::sleep(duration).await;
                if !sender.is_closed() {
                    let _ = sender.send(Finished { output: work(), cpu_time: duration / 2 });
                }
            });
            return job;
        }
        let spawned = thread::Builder::new().name("background".into()).spawn(move || {
            THROTTLE.set(Some(Throttle::new(signals)));
            let output = work();
            // The receiver is gone if the job was canceled.
            let _ = sender.send(Finished { output, cpu_time: thread_cpu_time().unwrap_or_default() });
        });
        job.result = spawned.err().map(Err);
        job
    }

    /// Lets the job run at full speed, because commands are waiting for it.
    pub(crate) fn hurry(&self) {
        self.signals.is_urgent.store(true, Ordering::Relaxed);
    }

    /// Waits until [`Self::take`] has a result. Cancel safe.
    pub(crate) async fn wait(&mut self) {
        if self.result.is_none() {
            self.result = Some((&mut self.receiver).await.map_err(|_| stopped()));
        }
    }

    /// The result, or `None` while the job is running. Drop the job once it has returned one.
    pub(crate) fn take(&mut self) -> Option<io::Result<Finished<T>>> {
        self.result.take().or_else(|| match self.receiver.try_recv() {
            Ok(finished) => Some(Ok(finished)),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err(stopped())),
        })
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.signals.is_canceled.store(true, Ordering::Relaxed);
    }
}

/// Sleeps if this thread's job has used its share of the CPU, and fails if it is canceled. Does nothing on other threads.
/// Call it about once a millisecond.
pub(crate) fn checkpoint() -> io::Result<()> {
    THROTTLE.with_borrow_mut(|throttle| throttle.as_mut().map_or(Ok(()), Throttle::checkpoint))
}

fn stopped() -> io::Error {
    io::Error::other("the background job has stopped")
}

struct Throttle {
    signals: Arc<Signals>,
    /// The cores that all jobs together may use.
    share: f64,
    measured_at: Instant,
    cpu_time: Duration,
    /// When the job's share covers the CPU time that it has used.
    covered_at: Instant,
}

impl Throttle {
    fn new(signals: Arc<Signals>) -> Self {
        RUNNING.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        let share = share_of(&cpu_quota().unwrap_or_default());
        Self { signals, share, measured_at: now, cpu_time: Duration::ZERO, covered_at: now }
    }

    fn checkpoint(&mut self) -> io::Result<()> {
        if self.signals.is_canceled.load(Ordering::Relaxed) {
            return Err(stopped());
        }
        let elapsed = self.measured_at.elapsed();
        if elapsed >= TICK && !self.signals.is_urgent.load(Ordering::Relaxed) {
            let total = thread_cpu_time().unwrap_or(self.cpu_time + elapsed);
            let used = total.saturating_sub(std::mem::replace(&mut self.cpu_time, total));
            thread::sleep(self.charge(used * RUNNING.load(Ordering::Relaxed), Instant::now()));
            self.measured_at = Instant::now();
        }
        Ok(())
    }

    /// Returns how long to sleep after using more CPU time.
    fn charge(&mut self, used: Duration, now: Instant) -> Duration {
        let earliest = now.checked_sub(MAX_CREDIT).unwrap_or(now);
        self.covered_at = earliest.max(self.covered_at + used.div_f64(self.share));
        self.covered_at.saturating_duration_since(now)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The container's CPU quota and its period, from cgroup v2 or v1.
fn cpu_quota() -> io::Result<String> {
    let read = |name: &str| fs::read_to_string(format!("/sys/fs/cgroup/{name}"));
    read("cpu.max").or_else(|_| Ok([read("cpu/cpu.cfs_quota_us")?, read("cpu/cpu.cfs_period_us")?].join(" ")))
}

fn share_of(quota: &str) -> f64 {
    let mut numbers = quota.split_whitespace().map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(quota @ 1..)), Some(Ok(period))) if quota < period => {
            f64::from(quota) / f64::from(period) / 2.0
        }
        _ => 0.5,
    }
}

fn thread_cpu_time() -> Option<Duration> {
    /// Where `utime` and `stime` are among the fields after the thread's name.
    const USER_TIME: usize = 11;
    let stat = fs::read_to_string("/proc/thread-self/stat").ok()?;
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(USER_TIME).take(2);
    times.map(|ticks| Some(TICK * ticks.parse::<u32>().ok()?)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_get_half_of_the_quota_and_at_most_half_a_core() {
        assert_eq!(share_of("25000\n 100000\n"), 0.125);
        for quota in ["100000 100000", "400000 100000", "max 100000", "-1 100000", "0 1", ""] {
            assert_eq!(share_of(quota), 0.5, "{quota}");
        }
    }

    #[test]
    fn a_job_sleeps_for_the_rest_of_its_share_and_saves_up_little() {
        let mut throttle = Throttle::new(Arc::default());
        throttle.share = 0.25;
        let start = throttle.covered_at;
        assert_eq!(throttle.charge(TICK, start + TICK), TICK * 3);
        let later = start + Duration::from_secs(60);
        assert_eq!(throttle.charge(TICK, later), Duration::ZERO);
        assert_eq!(throttle.charge(TICK * 2, later + TICK * 2), TICK * 6 - MAX_CREDIT);
    }

    #[tokio::test]
    async fn a_job_reports_its_cpu_time() {
        let mut job = Job::spawn(|| while thread_cpu_time().unwrap() < TICK {});
        job.wait().await;
        assert!(job.take().unwrap().unwrap().cpu_time >= TICK);
    }

    #[tokio::test]
    async fn a_dropped_job_fails_its_next_checkpoint() {
        let (ended, end) = oneshot::channel();
        let mut job = Job::spawn(move || {
            while checkpoint().is_ok() {}
            ended.send(()).unwrap();
        });
        assert!(job.take().is_none());
        drop(job);
        end.await.unwrap();
        assert!(checkpoint().is_ok(), "this thread has no job");
    }
}
