//! Fixture for an in-process Raft group.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backend::raft::membership::{Change, Error};
use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::storage::disk::Disk;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::storage::watermark::VolumeLimit;
use decree_sidecar::backend::raft::transport::rpc::RaftTransport;
use decree_sidecar::backend::raft::types::Member;
use decree_sidecar::backend::raft::{RaftLog, Settings};
use decree_sidecar::log::{self, Log, NewEntry, StoredEntry};
use decree_wire::command::Command;
use decree_wire::entry::Body;
use decree_wire::group::Durability;
use decree_wire::position::{Incarnation, Position};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use super::network::Network;
use crate::wait::{Deadline, WAIT_TIMEOUT};

pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
/// Election timeout for tests that must avoid elections, even if a busy machine stalls the leader.
const LONG_ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Group {
    pub(crate) network: Network,
    folder: TempDir,
    genesis: Genesis,
    /// The election timeout.
    timeout: Duration,
    /// `None` for a killed member.
    members: Vec<Option<RunningMember>>,
}

/// A running member. It has its own runtime, so that it can be paused or killed at any point.
struct RunningMember {
    log: RaftLog,
    disk: Disk,
    runtime: Option<Runtime>,
}

impl Drop for RunningMember {
    fn drop(&mut self) {
        // Do not wait for running tasks.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub(crate) fn address(n: usize) -> String {
    format!("member-{n}:7073")
}

pub(crate) fn member(n: usize) -> Member {
    Member { agent: format!("member-{n}"), address: address(n), zone: format!("node-{n}") }
}

/// Opens a member on its disk.
pub(crate) async fn open_member(
    folder: &Path,
    genesis: &Genesis,
    transport: Arc<dyn RaftTransport>,
) -> Result<RaftLog, log::Error> {
    let disk = Disk::open(folder.to_owned(), MemberMetrics::default()).await?;
    open_log(&disk, genesis, transport, ELECTION_TIMEOUT).await
}

async fn open_log(
    disk: &Disk,
    genesis: &Genesis,
    transport: Arc<dyn RaftTransport>,
    election_timeout: Duration,
) -> Result<RaftLog, log::Error> {
    disk.adopt(genesis.clone()).await?;
    let settings = Settings { election_timeout, heartbeat_interval: Duration::from_millis(50) };
    RaftLog::open(disk, settings, transport).await
}

/// The volume limit of a member. Usage is measured in a directory next to its log.
fn volume_limit(folder: &Path) -> VolumeLimit {
    VolumeLimit { folder: folder.with_extension("usage"), bytes: 8 << 20 }
}

pub(crate) fn genesis(base: u64) -> Genesis {
    let incarnation = Incarnation(uuid::Uuid::new_v4().to_string());
    Genesis { base: Position(base), ..Genesis::fixed(incarnation) }
}

impl Group {
    /// Initializes a group with one member and adds the rest one by one.
    pub(crate) async fn of(count: usize) -> Self {
        Self::with_timeout(count, ELECTION_TIMEOUT).await
    }

    /// A group whose leader changes only if it stops or transfers leadership.
    pub(crate) async fn without_elections(count: usize, base: u64) -> Self {
        Self::build(count, genesis(base), LONG_ELECTION_TIMEOUT, |_, _| {}).await
    }

    /// A group with the given election timeout.
    pub(crate) async fn with_timeout(count: usize, timeout: Duration) -> Self {
        Self::build(count, genesis(0), timeout, |_, _| {}).await
    }

    /// A group with the given durability. `start_tasks` is called for each member to start its background tasks.
    pub(crate) async fn with_durability(
        count: usize,
        durability: Durability,
        start_tasks: impl Fn(&Self, usize),
    ) -> Self {
        Self::build(count, Genesis { durability, ..genesis(0) }, ELECTION_TIMEOUT, start_tasks).await
    }

    async fn build(
        count: usize,
        genesis: Genesis,
        timeout: Duration,
        start_tasks: impl Fn(&Self, usize),
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut group = Self { network: Network::default(), folder, genesis, timeout, members: Vec::new() };
        for n in 0..count {
            let running = group.open(n).await;
            if n == 0 {
                running.log.initialize(member(0)).await.unwrap();
            }
            group.members.push(Some(running));
            start_tasks(&group, n);
            if n > 0 {
                group.join(n).await;
            }
        }
        group
    }

    /// Runs `task` on the runtime of member `n`, so that it stops with the member.
    pub(crate) fn run_at(&self, n: usize, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.members[n].as_ref().unwrap().runtime.as_ref().unwrap().spawn(task));
    }

    /// The log of a running member.
    pub(crate) fn at(&self, n: usize) -> &RaftLog {
        &self.members[n].as_ref().unwrap().log
    }

    /// The disk of a running member.
    pub(crate) fn disk(&self, n: usize) -> &Disk {
        &self.members[n].as_ref().unwrap().disk
    }

    /// The logs of all running members.
    pub(crate) fn all(&self) -> impl Iterator<Item = &RaftLog> {
        self.members.iter().flatten().map(|running| &running.log)
    }

    /// Adds a voter.
    pub(crate) async fn grow(&mut self) {
        let n = self.members.len();
        self.members.push(Some(self.open(n).await));
        self.join(n).await;
    }

    /// Adds a learner and returns its index.
    pub(crate) async fn add_learner(&mut self) -> usize {
        let n = self.members.len();
        self.members.push(Some(self.open(n).await));
        let change = Change::Add(self.at(n).id(), member(n));
        self.at(self.leader().await).change(None, change).await.unwrap();
        n
    }

    pub(crate) fn folder(&self, n: usize) -> PathBuf {
        self.folder.path().join(n.to_string())
    }

    /// Fills a member's disk so that it rejects proposals but still accepts replicated entries.
    pub(crate) fn fill(&self, n: usize) {
        let VolumeLimit { folder, bytes } = volume_limit(&self.folder(n));
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("ballast"), vec![1; bytes as usize / 32 * 29]).unwrap();
    }

    /// Opens or reopens a member.
    async fn open(&self, n: usize) -> RunningMember {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let folder = self.folder(n);
        let genesis = self.genesis.clone();
        let transport = self.network.transport(&address(n));
        let timeout = self.timeout;
        let opened = runtime.spawn(async move { open(&folder, &genesis, transport, timeout).await });
        let (log, disk) = opened.await.unwrap();
        self.network.connect(&address(n), Some(log.clone()));
        RunningMember { log, disk, runtime: Some(runtime) }
    }

    /// Freezes a member for `pause`, like SIGSTOP followed by SIGCONT. Not even its timers run.
    pub(crate) fn pause(&self, n: usize, pause: Duration) {
        let runtime = self.members[n].as_ref().unwrap().runtime.as_ref().unwrap();
        drop(runtime.spawn(async move { std::thread::sleep(pause) }));
    }

    /// Freezes a member until the returned sender is dropped.
    pub(crate) fn halt(&self, n: usize) -> Sender<()> {
        let runtime = self.members[n].as_ref().unwrap().runtime.as_ref().unwrap();
        let (halted, resumes) = channel();
        drop(runtime.spawn(async move {
            let _ = resumes.recv();
        }));
        halted
    }

    /// Adds member `n` to the group and promotes it to voter.
    pub(crate) async fn join(&self, n: usize) {
        let id = self.at(n).id();
        let deadline = Deadline::start();
        let mut added = false;
        loop {
            let leader = self.at(self.leader().await);
            let change =
                if added { Change::Promote { id, instead_of: None } } else { Change::Add(id, member(n)) };
            match leader.change(None, change).await {
                Ok(()) if added => return,
                Ok(()) => added = true,
                Err(
                    Error::NotLeader(_) | Error::Refused(_) | Error::LacksSnapshots(_) | Error::Unknown(_),
                ) => {}
            }
            deadline.tick("the member is added").await;
        }
    }

    /// Waits for a leader and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        self.leader_except(usize::MAX).await
    }

    /// Waits for a leader other than member `excluded`.
    pub(crate) async fn leader_except(&self, excluded: usize) -> usize {
        let deadline = Deadline::start();
        loop {
            let others = self.members.iter().enumerate().filter(|(n, _)| *n != excluded);
            for (n, log) in others.filter_map(|(n, running)| Some((n, &running.as_ref()?.log))) {
                if log.view().leader == Some(log.id()) {
                    return n;
                }
            }
            deadline.tick("a leader is elected").await;
        }
    }

    /// Simulates a process kill: disconnects the member immediately and stops its tasks.
    pub(crate) fn kill(&mut self, n: usize) {
        self.network.connect(&address(n), None);
        for other in 0..self.members.len() {
            self.network.cut(&address(n), &address(other));
        }
        self.members[n] = None;
    }

    /// Like [`Self::kill`], but requests in flight fail at once, instead of at their timeout.
    pub(crate) fn stop(&mut self, n: usize) {
        self.network.connect(&address(n), None);
        self.members[n] = None;
    }

    /// Restarts a killed member.
    pub(crate) async fn restart(&mut self, n: usize) {
        self.network.heal();
        self.members[n] = Some(self.open(n).await);
    }

    pub(crate) fn cut_off(&self, n: usize) {
        for other in (0..self.members.len()).filter(|other| *other != n) {
            self.network.cut(&address(n), &address(other));
            self.network.cut(&address(other), &address(n));
        }
    }

    pub(crate) async fn close(self) {
        for (n, running) in self.members.into_iter().enumerate() {
            self.network.connect(&address(n), None);
            if let Some(running) = running {
                running.log.close().await;
            }
        }
    }
}

/// Retries while a closed store still holds the directory lock.
async fn open(
    folder: &Path,
    genesis: &Genesis,
    transport: Arc<dyn RaftTransport>,
    timeout: Duration,
) -> (RaftLog, Disk) {
    let deadline = Deadline::start();
    loop {
        let opened = async {
            let disk = Disk::open(folder.to_owned(), MemberMetrics::default()).await?;
            let disk = disk.with_limit(Some(volume_limit(folder)));
            Ok::<_, log::Error>((open_log(&disk, genesis, transport.clone(), timeout).await?, disk))
        };
        match opened.await {
            Ok(opened) => return opened,
            Err(error) if error.to_string().contains("ock") => deadline.tick(&error.to_string()).await,
            Err(error) => panic!("{error}"),
        }
    }
}

pub(crate) fn command(id: impl ToString) -> NewEntry {
    let id = id.to_string();
    NewEntry::Command(Command { payload: Bytes::from(id.clone()), id: Some(id), ..Command::default() })
}

/// Retries until the append is acknowledged. The id may then appear in the log twice.
pub(crate) async fn append(log: &dyn Log, id: impl ToString) -> Position {
    let entry = command(id);
    let deadline = Deadline::start();
    loop {
        match log.append(&entry).await {
            Ok(position) => return position,
            Err(log::Error::Unreachable(_) | log::Error::Unknown(_) | log::Error::Full) => {}
            Err(error) => panic!("append: {error}"),
        }
        deadline.check("the append is committed");
    }
}

/// Reads the entries in `from..to`.
pub(crate) async fn read(log: &dyn Log, from: Position, to: Position) -> Vec<StoredEntry> {
    let mut reader = log.read(from).await.unwrap();
    let mut read = Vec::new();
    timeout(WAIT_TIMEOUT, async {
        loop {
            let batch = reader.next(Duration::from_millis(200)).await.unwrap();
            read.extend(batch.entries);
            if batch.next >= to {
                return;
            }
        }
    })
    .await
    .expect("the log is read in time");
    read.retain(|stored: &StoredEntry| stored.entry.position < to);
    read
}

pub(crate) fn id(stored: &StoredEntry) -> String {
    match &stored.entry.body {
        Body::Command(command) => command.id.clone().unwrap(),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn shared(log: &RaftLog) -> Arc<dyn Log> {
    Arc::new(log.clone())
}
