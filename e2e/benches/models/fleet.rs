//! What a write and a recorded call cost in a group with learners. It counts, because many sidecars share few cores.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_bench::clients::Sample;
use decree_bench::http::HttpConnection;
use decree_bench::operator::Operator;
use decree_bench::sidecars::Group;
use decree_e2e::util::usage::Usage;
use http_body_util::Full;
use tokio::time::sleep;

use crate::group::Applications;
use crate::keys::{self, CHAT, QUICK};
use crate::model::Model;

const MODEL_TIME: Duration = Duration::from_millis(100);
/// Keeps the commands apart, so that none shares a message or a disk sync with another.
const PAUSE: Duration = Duration::from_millis(100);
const WARM_UP: Duration = Duration::from_secs(2);

pub(crate) async fn run(sizes: &[u16], duration: Duration, sidecar: &Path) -> Result<()> {
    let model = Model::start(MODEL_TIME).await?;
    println!("| Work | Pods | Entries | Leader sends | Leader's CPU | Each other's CPU |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for pods in sizes.iter().copied().map(usize::from) {
        let applications = Applications::start(pods, &model, keys::serve).await?;
        let edit = applications.edit(keys::configure);
        let (group, operator) = Group::start_with_learners(&vec![sidecar; pods], edit).await?;
        send(&group, CHAT, WARM_UP).await?;

        let wait = async {
            sleep(duration).await;
            Ok(0)
        };
        let (idle, _) = measure(&group, &operator, wait).await?;
        println!("| An idle second | {pods} | {} |", idle.cells(idle.seconds));
        for (work, body) in [("A write", QUICK), ("A write with a recorded call", CHAT)] {
            let (cost, commands) = measure(&group, &operator, send(&group, body, duration)).await?;
            println!("| {work} | {pods} | {} |", cost.without(&idle).cells(commands as f64));
        }
    }
    Ok(())
}

/// Sends commands to one pod after another, and returns their number once every pod has applied them.
async fn send(group: &Group, body: &'static [u8], duration: Duration) -> Result<usize> {
    let mut connections = Vec::new();
    let apis = group.apis();
    for api in &apis {
        connections.push(HttpConnection::connect(*api).await?);
    }
    let started = Instant::now();
    let mut commands = 0;
    while started.elapsed() < duration {
        let request = keys::command(&format!("user{commands}")).body(Full::from(body))?;
        let status = connections[commands % apis.len()].send(request).await?;
        ensure!(status == 200, "a command returned status {status}");
        commands += 1;
        sleep(PAUSE).await;
    }
    Sample::default().settle(&apis).await?;
    Ok(commands)
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    seconds: f64,
    entries: f64,
    leader_bytes: f64,
    leader_cpu_ms: f64,
    /// The mean of the other sidecars.
    other_cpu_ms: f64,
}

impl Cost {
    /// Subtracts what an idle group uses in the same time.
    fn without(self, idle: &Self) -> Self {
        let share = self.seconds / idle.seconds;
        Self {
            seconds: self.seconds,
            entries: self.entries - idle.entries * share,
            leader_bytes: self.leader_bytes - idle.leader_bytes * share,
            leader_cpu_ms: self.leader_cpu_ms - idle.leader_cpu_ms * share,
            other_cpu_ms: self.other_cpu_ms - idle.other_cpu_ms * share,
        }
    }

    fn cells(&self, count: f64) -> String {
        let [entries, kilobytes, leader, other] =
            [self.entries, self.leader_bytes / 1000.0, self.leader_cpu_ms, self.other_cpu_ms]
                .map(|sum| sum / count);
        format!("{entries:.1} | {kilobytes:.1} kB | {leader:.1} ms | {other:.1} ms")
    }
}

async fn measure(
    group: &Group,
    operator: &Operator,
    work: impl Future<Output = Result<usize>>,
) -> Result<(Cost, usize)> {
    let pids = group.pids();
    let before = operator.member(0).await?;
    let sent = bytes_sent(pids[0])?;
    let usages = pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    let commands = work.await?;
    let seconds = started.elapsed().as_secs_f64();
    let cpu = usages.iter().map(Usage::cpu_time).collect::<Result<Vec<_>>>()?;
    let leader_bytes = bytes_sent(pids[0])? as f64 - sent as f64;
    let after = operator.member(0).await?;
    ensure!(after.leads.is_some() && after.term == before.term, "the leader changed; run it again");
    let cost = Cost {
        seconds,
        entries: (after.last.unwrap_or(0) - before.last.unwrap_or(0)) as f64,
        leader_bytes,
        leader_cpu_ms: cpu[0].as_secs_f64() * 1000.0,
        other_cpu_ms: cpu[1..].iter().sum::<Duration>().as_secs_f64() * 1000.0 / cpu[1..].len() as f64,
    };
    Ok((cost, commands))
}

/// The bytes that a process has sent on its open TCP connections.
fn bytes_sent(pid: u32) -> Result<u64> {
    let output = Command::new("ss").args(["-HOtinp", "state", "established"]).output().context("run ss")?;
    ensure!(output.status.success(), "ss ended with {}", output.status);
    let text = String::from_utf8_lossy(&output.stdout);
    let owner = format!("pid={pid},");
    let fields = text.lines().filter(|line| line.contains(&owner)).flat_map(str::split_whitespace);
    fields.filter_map(|field| field.strip_prefix("bytes_acked:")).map(|bytes| Ok(bytes.parse::<u64>()?)).sum()
}
