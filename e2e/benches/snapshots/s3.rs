//! SeaweedFS on loopback.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use decree_bench::agents::{Process, TIMEOUT, free_port};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::s3::{ACCESS_KEY, SERVER_ARGUMENTS};
use decree_e2e::util::wait;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) struct S3Server {
    _process: Process,
    _directory: TempDir,
    port: u16,
}

impl S3Server {
    pub(crate) fn start(weed: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut command = Command::new(weed);
        command.args(SERVER_ARGUMENTS).arg("-ip.bind=127.0.0.1").arg("-dir").arg(directory.path());
        let mut ports = Vec::new();
        for server in ["s3", "filer", "master", "volume"] {
            let port = free_port()?;
            command.args([format!("-{server}.port={port}"), format!("-{server}.port.grpc={}", free_port()?)]);
            ports.push(port);
        }
        let process = Process(command.envs(ACCESS_KEY).stderr(Stdio::null()).stdout(Stdio::null()).spawn()?);
        wait::until("the S3 server", TIMEOUT, || Ok(TcpStream::connect(("127.0.0.1", ports[0])).ok()))?;
        let create = Request { method: "POST", path: "/buckets/bench/".into(), ..Request::default() };
        let reply = Client::new(format!("http://127.0.0.1:{}", ports[1])).send(&create)?;
        ensure!(reply.status == 201, "create the bucket: {reply:?}");
        Ok(Self { _process: process, _directory: directory, port: ports[0] })
    }

    /// The `s3` section of the sidecar configuration. The access key comes from the environment.
    pub(crate) fn bucket(&self, prefix: &str) -> Value {
        json!({"endpoint": format!("http://127.0.0.1:{}", self.port), "bucket": "bench", "prefix": prefix})
    }
}
