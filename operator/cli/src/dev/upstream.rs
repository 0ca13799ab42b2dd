//! A local program that replaces an upstream. It runs once for all agents, and is restarted when it exits.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::console;
use super::ports::{self, Ports};
use super::process::{self, Process, TERMINATION_GRACE};
use super::program::Program;

const RESTART_DELAY: Duration = Duration::from_secs(3);

/// Serializes to its entry in `upstreams.json`.
#[derive(Debug, Serialize)]
pub(super) struct LocalUpstream {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) pid: Cell<Option<u32>>,
    #[serde(skip)]
    program: Program,
}

impl LocalUpstream {
    pub(super) fn new(name: &str, program: &Program, ports: &mut Ports) -> Result<Self> {
        Ok(Self {
            name: name.into(),
            address: ports.choose()?,
            pid: Cell::default(),
            program: program.clone(),
        })
    }

    /// `url` with this program's address. The path stays.
    pub(super) fn replace_origin(&self, url: &str) -> String {
        let path = url.match_indices('/').nth(2).map_or("", |(start, _)| &url[start..]);
        format!("http://{}{path}", self.address)
    }

    /// Starts the program, and waits until it listens or `stop` is canceled.
    pub(super) async fn start(&self, limit: Duration, stop: &CancellationToken) -> Result<Process> {
        let mut process = self.spawn()?;
        let port = self.address.port();
        let cause = tokio::select! {
            () = stop.cancelled() => return Ok(process),
            () = ports::listening(std::slice::from_ref(&self.address)) => return Ok(process),
            () = sleep(limit) => format!("did not listen on port {port} within {limit:?} (--start-timeout)"),
            status = process.exited() => format!("{} before it listened on port {port}", process::describe(status?)),
        };
        process.stop(Duration::ZERO).await;
        bail!(
            "{} {cause}. The program of upstream {} must stay in the foreground and listen on 127.0.0.1, on the port \
             in {{port}} or $PORT.",
            self.program,
            self.name
        )
    }

    /// Restarts the program until `stop` is canceled, and then ends it.
    pub(super) async fn keep(&self, mut process: Process, stop: &CancellationToken) -> Result<()> {
        while let Some(status) = stop.run_until_cancelled(process.exited()).await {
            self.pid.set(None);
            process.stop(Duration::ZERO).await;
            console::announce(&format!(
                "upstream {} {}; restarting it",
                self.name,
                process::describe(status?)
            ));
            if stop.run_until_cancelled(sleep(RESTART_DELAY)).await.is_none() {
                return Ok(());
            }
            process = self.spawn()?;
        }
        process.stop(TERMINATION_GRACE).await;
        Ok(())
    }

    fn spawn(&self) -> Result<Process> {
        let mut command = self.program.command(&[("{port}", "PORT", self.address.port().to_string())]);
        let process = Process::spawn(&mut command, &self.name, str::to_owned)?;
        self.pid.set(process.id());
        Ok(process)
    }
}
