//! The baselines for proxied requests: an Open Policy Agent without a sidecar, and nginx in front of it.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use decree_bench::agents::{Process, opa_command};
use decree_bench::ports::free_address;
use decree_e2e::util::wait;
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A server on loopback, killed on drop.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    _process: Process,
    _directory: Option<TempDir>,
}

impl Server {
    pub(crate) fn opa(program: &Path) -> Result<Self> {
        let address = free_address()?;
        Self::start(opa_command(program, address.port()), address, None)
    }

    /// Starts a single nginx process that keeps its connections to `upstream` open.
    pub(crate) fn nginx(upstream: SocketAddr) -> Result<Self> {
        let address = free_address()?;
        let directory = tempfile::tempdir()?;
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"))
            .concat();
        let config = format!(
            r#"daemon off; master_process off; pid nginx.pid; events {{ worker_connections 4096; }}
            http {{
                access_log off; keepalive_requests 100000000; {temporary}
                upstream opa {{ server {upstream}; keepalive 256; }}
                server {{
                    listen {address};
                    location / {{ proxy_pass http://opa; proxy_http_version 1.1; proxy_set_header Connection ""; }}
                }}
            }}"#
        );
        std::fs::write(directory.path().join("nginx.conf"), config)?;
        let mut nginx = Command::new("nginx");
        nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(directory.path()).stdout(Stdio::null());
        Self::start(nginx, address, Some(directory))
    }

    fn start(mut command: Command, address: SocketAddr, directory: Option<TempDir>) -> Result<Self> {
        let name = command.get_program().display().to_string();
        let process = Process(command.spawn().with_context(|| format!("start {name}"))?);
        wait::until(&name, START_TIMEOUT, || Ok(TcpStream::connect(address).ok()))?;
        Ok(Self { address, _process: process, _directory: directory })
    }
}
