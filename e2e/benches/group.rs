//! What a group of three sidecars costs, beside three members of etcd and the least that any three take: propose to ordered,
//! turn by turn, with real fdatasync.
//!
//! `cargo bench -p decree-e2e --bench group` builds etcd, if the cache has none, and the sidecar as images have it, and
//! prints one table: latency and throughput at 1, 64 and 256 clients, and what both hold and burn meanwhile.
//! `-- --seconds 3` shortens every measurement, `-- --clients 64` leaves the others out; `-- --sidecar PATH` measures another
//! program.

#[path = "group/baseline.rs"]
mod baseline;
#[path = "group/ca.rs"]
mod ca;
#[path = "group/etcd.rs"]
mod etcd;
#[path = "order/http.rs"]
mod http;
#[path = "order/numbers.rs"]
mod numbers;
#[path = "order/receiver.rs"]
mod receiver;
#[path = "group/sidecars.rs"]
mod sidecars;

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::usage::Usage;
use decree_e2e::{TestCluster, install};

use numbers::{median, ms, percentile};
use receiver::Busy;

/// No bed is brought up: the name is where parts and programs are looked for.
const BED: &str = "bench";
const MEMBERS: usize = 3;
/// Both take turns so often: the machine is not the same from one second to the next.
const ROUNDS: u32 = 3;
const PAYLOAD: usize = 200;

/// Measures a group of sidecars beside etcd.
#[derive(Debug, Parser)]
struct Arguments {
    /// How long each measurement takes
    #[arg(long, default_value_t = 9)]
    seconds: u64,
    /// How many clients ask at once, measurement after measurement
    #[arg(long, value_delimiter = ',', default_value = "1,64,256")]
    clients: Vec<usize>,
    /// A sidecar that is built already
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// What cargo passes to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure_on_disk(&std::env::temp_dir())?;
    let progress = Progress::new();
    let cluster = TestCluster::named(BED)?;
    cluster.parts().ensure_etcd(&progress)?;
    let sidecar = match arguments.sidecar {
        Some(sidecar) => sidecar,
        None => install::build_for_users(&cluster, &["decree-sidecar"], &progress)?.join("decree-sidecar"),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("runtime")?;
    runtime.block_on(run(
        cluster.parts(),
        &sidecar,
        Duration::from_secs(arguments.seconds),
        &arguments.clients,
    ))
}

/// All members write beneath this folder. In memory an fdatasync takes nothing, and the table would be of no use.
fn ensure_on_disk(folder: &Path) -> Result<()> {
    let found = rustix::fs::statfs(folder).with_context(|| format!("look at {}", folder.display()))?;
    let in_memory = found.f_type == 0x0102_1994; // TMPFS_MAGIC of statfs(2)
    ensure!(
        !in_memory,
        "{} is in memory (tmpfs), and this measures disks: set TMPDIR to a folder on one",
        folder.display()
    );
    Ok(())
}

/// What one turn of one side gave.
struct Turn {
    latencies: Vec<Duration>,
    seconds: f64,
    /// The largest process, and the cores that all of them burnt.
    usage: (f64, f64),
    /// So much longer it took until all was applied everywhere.
    settled: Duration,
}

#[derive(Debug, Default)]
struct Side {
    p50: Vec<f64>,
    p99: Vec<f64>,
    rate: Vec<f64>,
    mb: Vec<f64>,
    cores: Vec<f64>,
    applied: Vec<f64>,
}

impl Side {
    fn add(&mut self, mut turn: Turn) {
        self.p50.push(percentile(&mut turn.latencies, 0.5).as_secs_f64());
        self.p99.push(percentile(&mut turn.latencies, 0.99).as_secs_f64());
        self.rate.push(turn.latencies.len() as f64 / turn.seconds);
        self.mb.push(turn.usage.0);
        self.cores.push(turn.usage.1);
        self.applied.push(turn.latencies.len() as f64 / (turn.seconds + turn.settled.as_secs_f64()));
    }

    fn print(self, clients: usize, who: &str, base: f64) {
        let [p50, p99, rate, mb, cores, applied] =
            [self.p50, self.p99, self.rate, self.mb, self.cores, self.applied].map(median);
        let t = |seconds| ms(Duration::from_secs_f64(seconds));
        // Threads of this process hold nothing of their own.
        let held =
            if mb > 0.0 { format!("{mb:>5.1} {cores:>6.2}") } else { format!("{:>5} {:>6}", "-", "-") };
        println!(
            "{clients:>7} | {who:<26} | {:>5}ms {:>6}ms {rate:>11.0} {:>7.2} {applied:>9.0} | {held}",
            t(p50),
            t(p99),
            rate / base,
        );
    }
}

async fn run(parts: &Parts, sidecar: &Path, seconds: Duration, clients: &[usize]) -> Result<()> {
    let etcd = etcd::Cluster::start(&parts.etcd.join("etcd")).await?;
    let group = sidecars::Group::start(sidecar).await?;
    let least = baseline::Least::start().await?;
    let door = receiver::start(Busy::default()).await?.0;
    let turn = seconds / ROUNDS;
    println!(
        "\n{MEMBERS} members each, {PAYLOAD} bytes, fdatasync before an answer; medians of {ROUNDS} turns each"
    );
    println!(
        "etcd: put over gRPC; group: propose over HTTP, answered when it is ordered; clients spread over the members"
    );
    println!(
        "clients | {:<26} |     p50      p99  per second  × etcd   applied |    MB  cores",
        "who orders"
    );
    for &clients in clients {
        let [mut theirs, mut ours, mut alone, mut http, mut none, mut both] =
            [(); 6].map(|()| Side::default());
        for _ in 0..ROUNDS {
            theirs.add(etcd.turn(clients, turn).await?);
            ours.add(group.turn(clients, turn).await?);
            alone.add(group.turn_unapplied(clients, turn).await?);
            http.add(sidecars::proposed(&[door], &[], 200, clients, turn).await?);
            none.add(least.turn(clients, turn).await?);
            both.add(sidecars::proposed(&[least.http], &[], 202, clients, turn).await?);
        }
        let base = median(theirs.rate.clone());
        theirs.print(clients, "etcd", base);
        ours.print(clients, "group", base);
        alone.print(clients, "group, applications busy", base);
        http.print(clients, "HTTP alone", base);
        none.print(clients, "bytes and disks alone", base);
        both.print(clients, "HTTP, bytes and disks", base);
    }
    println!(
        "applied: by all three applications, each over HTTP, one command at a time; the next turn waits for them\n\
         applications busy: they answer only after the turn, so that ordering has the machine for itself, as etcd has\n\
         HTTP alone: the same proposals, answered at once by a server that does nothing else\n\
         bytes and disks alone: what any three members take, without elections, TLS and HTTP\n\
         HTTP, bytes and disks: those three, asked over HTTP: the most that a group could ever reach here"
    );
    println!(
        "goal: at 1 client half of etcd's p50; at 64 and 256 four times its throughput at a quarter of its p50; less memory"
    );
    Ok(())
}

/// Runs one client a future, all at once, and watches the members meanwhile.
async fn side_by_side<F>(pids: &[u32], turn: Duration, clients: Vec<F>) -> Result<Turn>
where
    F: Future<Output = Result<Vec<Duration>>> + Send + 'static,
{
    let watched = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let running: Vec<_> = clients.into_iter().map(tokio::spawn).collect();
    let mut latencies = Vec::new();
    for each in running {
        latencies.extend(each.await.context("a client panicked")??);
    }
    let read = watched.iter().map(Usage::read).collect::<Result<Vec<_>>>()?;
    let usage = read.into_iter().fold((0.0, 0.0), |sum, each| (f64::max(sum.0, each.0), sum.1 + each.1));
    Ok(Turn { latencies, seconds: turn.as_secs_f64(), usage, settled: Duration::ZERO })
}

/// Asks again and again as long as the turn lasts.
async fn again<F>(turn: Duration, mut ask: impl FnMut() -> F) -> Result<Vec<Duration>>
where
    F: Future<Output = Result<()>>,
{
    let (mut latencies, begun) = (Vec::new(), Instant::now());
    while begun.elapsed() < turn {
        let sent = Instant::now();
        ask().await?;
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

fn free() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
