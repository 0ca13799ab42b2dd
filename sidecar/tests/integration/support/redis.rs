//! Runs a real Redis server or Sentinel on loopback, without persistence.

use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use super::ports::free_port;
use crate::wait::until;

pub(crate) struct Redis {
    pub(crate) port: u16,
    folder: tempfile::TempDir,
    sentinel: bool,
    child: Option<Child>,
}

impl Redis {
    pub(crate) fn start() -> Self {
        Self::with("port {port}", &[])
    }

    /// Starts a server with this configuration, in which `{port}` is replaced, and these files in its directory.
    pub(crate) fn with(configuration: &str, files: &[(&str, &str)]) -> Self {
        let port = free_port();
        let folder = tempfile::tempdir().unwrap();
        let expanded = configuration.replace("{port}", &port.to_string());
        let text = format!("bind 127.0.0.1\n{expanded}\n");
        for (name, content) in files.iter().copied().chain([("redis.conf", text.as_str())]) {
            std::fs::write(folder.path().join(name), content).unwrap();
        }
        let mut redis =
            Self { port, folder, sentinel: configuration.contains("sentinel monitor"), child: None };
        redis.restart();
        redis
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Starts the server again, empty.
    pub(crate) fn restart(&mut self) {
        self.kill();
        let mode = if self.sentinel { &["--sentinel"][..] } else { &["--save", ""] };
        let mut server = Command::new("redis-server");
        server.arg("./redis.conf").args(mode).current_dir(self.folder.path()).stdout(Stdio::null());
        self.child = Some(server.spawn().expect("redis-server is installed"));
        until("Redis listens", || TcpStream::connect(("127.0.0.1", self.port)).is_ok());
    }

    pub(crate) fn kill(&mut self) {
        super::process::kill(&mut self.child);
    }

    /// Runs `redis-cli` and returns its output.
    pub(crate) fn cli(&self, arguments: &[&str]) -> String {
        let mut cli = Command::new("redis-cli");
        cli.args(["-p", &self.port.to_string()]).args(arguments).current_dir(self.folder.path());
        String::from_utf8(cli.output().unwrap().stdout).unwrap().trim().to_owned()
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        self.kill();
    }
}
