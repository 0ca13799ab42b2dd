//! Test cluster processes. They outlive their parent and are identified by PID and start time.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::cgroup;
use crate::cluster::{self, TestCluster};
use crate::util::command::run_uncaptured;
use crate::util::log_file;
use crate::util::wait;

/// Timeout for setup commands. They normally take seconds, and the margin is for busy machines.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// A program to run on one host of the test cluster.
#[derive(Debug)]
pub(crate) struct Program {
    name: String,
    host: String,
    namespaces_of: Option<u32>,
    command: Vec<String>,
}

impl Program {
    pub(crate) fn new(name: impl Into<String>, host: impl Into<String>, program: impl Into<PathBuf>) -> Self {
        let command = vec![program.into().display().to_string()];
        Self { name: name.into(), host: host.into(), namespaces_of: None, command }
    }

    pub(crate) fn arg(mut self, argument: impl Into<String>) -> Self {
        self.command.push(argument.into());
        self
    }

    pub(crate) fn args<A: Into<String>>(mut self, arguments: impl IntoIterator<Item = A>) -> Self {
        self.command.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Runs the program in the mount and cgroup namespaces of process `pid`.
    pub(crate) fn in_namespaces_of(mut self, pid: u32) -> Self {
        self.namespaces_of = Some(pid);
        self
    }

    /// Starts the program detached, with a log file, and records it under its name.
    pub(crate) fn start(&self, cluster: &TestCluster) -> Result<u32> {
        let child = self.command(cluster)?.spawn().with_context(|| format!("start {}", self.name))?;
        Record::of(child.id())?.write(cluster, &self.name)?;
        Ok(child.id())
    }

    /// Runs the program to completion.
    pub(crate) fn run(&self, cluster: &TestCluster) -> Result<()> {
        let status = run_uncaptured(&self.name, &mut self.command(cluster)?, RUN_TIMEOUT)?;
        if status.success() { Ok(()) } else { Err(exit_error(cluster, &self.name)) }
    }

    /// Builds a command that runs in a new session, in the host's network namespace and cgroup.
    fn command(&self, cluster: &TestCluster) -> Result<Command> {
        let join: String = cgroup::create(cluster, &self.host)?
            .iter()
            .map(|file| format!("echo $$ > {} || exit 125; ", file.display()))
            .collect();
        let logs = cluster.logs();
        fs::create_dir_all(&logs).with_context(|| format!("create {}", logs.display()))?;
        let log = File::options().create(true).append(true).open(logs.join(format!("{}.log", self.name)))?;

        let mut command = Command::new("setsid");
        cluster::without_proxy(&mut command);
        // Join the cgroup first: the host's hierarchies are not visible from another mount namespace.
        command.args(["sh", "-c", &format!("{join}exec \"$@\""), &self.name]);
        command.arg("nsenter").arg(format!("--net={}", cluster.network_namespace(&self.host).display()));
        if let Some(pid) = self.namespaces_of {
            command.args([format!("--mount=/proc/{pid}/ns/mnt"), format!("--cgroup=/proc/{pid}/ns/cgroup")]);
        }
        command
            .arg("--")
            .args(&self.command)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        Ok(command)
    }
}

/// Identifies a process. The start time guards against PID reuse.
#[derive(Debug, PartialEq)]
struct Record {
    pid: u32,
    started: u64,
}

impl Record {
    fn of(pid: u32) -> Result<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))
            .with_context(|| format!("read the state of {pid}"))?;
        // The second field is the program name in parentheses and may contain any character.
        let (_, fields) = stat.rsplit_once(')').context("find the end of the name in /proc/<pid>/stat")?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let state = fields.first().copied();
        let started = fields.get(19).and_then(|field| field.parse().ok());
        match (state, started) {
            (Some("Z" | "X") | None, _) => bail!("process {pid} has exited"),
            (_, started) => Ok(Self { pid, started: started.context("read a start time")? }),
        }
    }

    fn write(&self, cluster: &TestCluster, name: &str) -> Result<()> {
        let directory = cluster.dir().join("processes");
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(name), format!("{} {}", self.pid, self.started))
            .with_context(|| format!("record process {name}"))
    }

    fn read(cluster: &TestCluster, name: &str) -> Option<Self> {
        let text = fs::read_to_string(cluster.dir().join("processes").join(name)).ok()?;
        let (pid, started) = text.split_once(' ')?;
        Some(Self { pid: pid.parse().ok()?, started: started.parse().ok()? })
    }
}

/// PID of the named process, if it is running.
pub(crate) fn pid(cluster: &TestCluster, name: &str) -> Option<u32> {
    let record = Record::read(cluster, name)?;
    (Record::of(record.pid).ok()? == record).then_some(record.pid)
}

pub(crate) fn is_alive(cluster: &TestCluster, name: &str) -> bool {
    pid(cluster, name).is_some()
}

/// All processes that were started and not stopped on purpose, and whether they still run.
pub(crate) fn all(cluster: &TestCluster) -> Vec<(String, bool)> {
    let Ok(entries) = fs::read_dir(cluster.dir().join("processes")) else { return Vec::new() };
    let names = entries.filter_map(|entry| Some(entry.ok()?.file_name().to_string_lossy().into_owned()));
    let mut all: Vec<(String, bool)> = names.map(|name| (name.clone(), is_alive(cluster, &name))).collect();
    all.sort();
    all
}

/// Sends a signal and waits until the process exits.
pub(crate) fn stop(cluster: &TestCluster, name: &str, signal: Signal, timeout: Duration) -> Result<()> {
    if let Some(pid) = pid(cluster, name).and_then(|pid| Pid::from_raw(pid.cast_signed())) {
        kill_process(pid, signal).with_context(|| format!("send a signal to {name}"))?;
        wait::until(format!("{name} to exit"), timeout, || Ok((!is_alive(cluster, name)).then_some(())))?;
    }
    let _ = fs::remove_file(cluster.dir().join("processes").join(name));
    Ok(())
}

/// Waits until `check` passes. Fails early if one of the named processes exits.
pub(crate) fn wait_ready(
    cluster: &TestCluster,
    names: &[&str],
    timeout: Duration,
    mut check: impl FnMut() -> Result<()>,
) -> Result<()> {
    wait::until_every(Duration::from_millis(100), names.join(" and "), timeout, || {
        match names.iter().find(|name| !is_alive(cluster, name)) {
            Some(name) => Ok(Some(Err(exit_error(cluster, name)))),
            None => check().map(|()| Some(Ok(()))),
        }
    })?
}

fn exit_error(cluster: &TestCluster, name: &str) -> Error {
    let log = cluster.logs().join(format!("{name}.log"));
    anyhow!("{name} exited; last lines of {}:\n{}", log.display(), log_file::tail(&log, 40))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_identified_by_pid_and_start_time_until_it_exits() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let record = Record::of(child.id()).unwrap();
        assert_eq!(Record::of(child.id()).unwrap(), record);
        assert_ne!(Record { pid: record.pid, started: record.started - 1 }, record);
        child.kill().unwrap();
        wait::until("the process to exit", Duration::from_secs(5), || Ok(Record::of(record.pid).err()))
            .unwrap();
        child.wait().unwrap();
    }
}
