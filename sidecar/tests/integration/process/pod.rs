//! Simulates a pod without Kubernetes: its own topics, a sidecar configuration, a state directory and the
//! built binary.

use std::io::Read;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};

use decree_wire::document::{Document, Mode};
use decree_wire::pod::env;

use crate::support::client::{TestResponse, request};
use crate::support::kafka::provision;
use crate::support::ports::free_port;
use crate::support::process;
use crate::support::settings::{document, kafka, log_settings};
use crate::wait::{until, until_some};

pub(crate) struct Pod {
    folder: tempfile::TempDir,
    ports: [u16; 3],
    brokers: String,
    topic: String,
    topic_id: String,
    /// The duration of the application's `preStop` sleep, from the next start on.
    pub(crate) linger_seconds: u64,
    child: Option<Child>,
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Pod {
    pub(crate) fn new(test: &str, application: u16) -> Self {
        let brokers = std::env::var("DECREE_KAFKA").unwrap_or_else(|_| "127.0.0.1:19092".into());
        let topic = format!("process.{test}.{}", uuid::Uuid::now_v7().simple());
        let topic_id = provision(&brokers, &topic, log_settings());
        Self::with_topic(application, brokers, topic, topic_id)
    }

    /// Another agent of the same engine.
    pub(crate) fn sibling(&self, application: u16) -> Self {
        Self::with_topic(application, self.brokers.clone(), self.topic.clone(), self.topic_id.clone())
    }

    /// A pod whose brokers are unreachable.
    pub(crate) fn without_kafka(application: u16) -> Self {
        Self::with_topic(application, "127.0.0.1:1".into(), "nowhere".into(), "AAAAAAAAAAAAAAAAAAAAAA".into())
    }

    fn with_topic(application: u16, brokers: String, topic: String, topic_id: String) -> Self {
        let pod = Self {
            folder: tempfile::tempdir().unwrap(),
            ports: std::array::from_fn(|_| free_port()),
            brokers,
            topic,
            topic_id,
            linger_seconds: 0,
            child: None,
        };
        for folder in ["document", "state", "run"] {
            std::fs::create_dir(pod.folder.path().join(folder)).unwrap();
        }
        let kafka = kafka(&pod.brokers, &pod.topic, &pod.topic_id);
        let mode = Mode::Apply { path: "/".into() };
        let document = Document { heartbeat_ms: 200, ..document(kafka, mode, application) };
        pod.put_document(&serde_json::to_string(&document).unwrap());
        pod
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn document_file(&self) -> PathBuf {
        self.path("document").join(decree_wire::document::FILE)
    }

    pub(crate) fn brokers(&self) -> String {
        self.brokers.replace(',', "\",\"")
    }

    pub(crate) fn take_document(&self) -> String {
        let text = std::fs::read_to_string(self.document_file()).unwrap();
        std::fs::remove_file(self.document_file()).unwrap();
        text
    }

    pub(crate) fn put_document(&self, text: &str) {
        std::fs::write(self.path("document").join("new"), text).unwrap();
        std::fs::rename(self.path("document").join("new"), self.document_file()).unwrap();
    }

    /// The bootstrap servers as `HOST:PORT,…`, and the engine's topic.
    pub(crate) fn topic(&self) -> (&str, &str) {
        (&self.brokers, &self.topic)
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.path("run").join("decree.sock")
    }

    /// The TCP listeners: local API, health and replication.
    pub(crate) fn listeners(&self) -> [SocketAddr; 3] {
        std::array::from_fn(|index| self.address(index))
    }

    fn address(&self, index: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[index]).into()
    }

    pub(crate) fn health(&self) -> SocketAddr {
        self.address(1)
    }

    pub(crate) fn start(&mut self) {
        self.spawn(Stdio::inherit());
    }

    /// Starts the sidecar and captures its output for [`Pod::wait_for_exit`].
    pub(crate) fn start_captured(&mut self) {
        self.spawn(Stdio::piped());
    }

    fn spawn(&mut self, stdout: Stdio) {
        let mut command = process::sidecar();
        command
            .stdout(stdout)
            .env("DECREE_POD", "a-0")
            .env("DECREE_CLASS", "a")
            .env("DECREE_RESTART", "Container")
            .env(env::LINGER, self.linger_seconds.to_string())
            .env(env::GRACE, (self.linger_seconds + 30).to_string())
            .env("DECREE_LOG", "info");
        for (flag, folder) in [("--document", "document"), ("--state", "state"), ("--run", "run")] {
            command.arg(flag).arg(self.path(folder));
        }
        for (index, flag) in ["--api", "--health", "--replicate"].into_iter().enumerate() {
            command.arg(flag).arg(self.address(index).to_string());
        }
        self.child = Some(command.spawn().unwrap());
    }

    /// Makes all further file writes fail, by limiting the file size to one byte.
    pub(crate) fn refuse_writes(&self) {
        process::refuse_writes(self.child.as_ref().unwrap());
    }

    /// Waits for the process to exit. Returns its status and output.
    pub(crate) fn wait_for_exit(&mut self) -> (ExitStatus, String) {
        let child = self.child.as_mut().unwrap();
        let status = until_some("the sidecar exits", || child.try_wait().unwrap());
        let mut output = String::new();
        child.stdout.as_mut().unwrap().read_to_string(&mut output).unwrap();
        self.child = None;
        (status, output)
    }

    pub(crate) fn kill(&mut self) {
        process::kill(&mut self.child);
    }

    /// Sends SIGTERM and asserts a clean exit in which every task stopped by itself. Requires
    /// [`Pod::start_captured`].
    pub(crate) fn terminate(&mut self) {
        process::send_sigterm(self.child.as_ref().unwrap());
        let (status, output) = self.wait_for_exit();
        assert!(status.success() && !output.contains("abandoning tasks"), "{status}: {output}");
    }

    pub(crate) fn pre_stop(&self) -> ExitStatus {
        let mut command = Command::new(env!("CARGO_BIN_EXE_decree-sidecar"));
        command.arg("pre-stop").arg("--run").arg(self.path("run")).status().unwrap()
    }

    pub(crate) fn alive(&self) -> bool {
        request(self.health(), "GET", "/livez", &[], "").status == 200
    }

    pub(crate) fn until_ready(&self) {
        until("the agent is ready", || request(self.health(), "GET", "/readyz", &[], "").status == 200);
    }

    pub(crate) fn propose(&self, id: &str, body: &str) -> TestResponse {
        request(self.address(0), "POST", "/v1/commands", &[("ce-id", id)], body)
    }

    /// Proposes with a wait that outlasts the client's read timeout, so a response cannot be due to its expiry.
    pub(crate) fn propose_with_max_wait(&self, id: &str, body: &str) -> TestResponse {
        request(self.address(0), "POST", "/v1/commands", &[("ce-id", id), ("prefer", "wait=300")], body)
    }

    pub(crate) fn resident_kib(&self) -> u64 {
        process::memory_kib(self.child.as_ref().unwrap(), "VmRSS")
    }

    /// Peak resident memory.
    pub(crate) fn peak_kib(&self) -> u64 {
        process::memory_kib(self.child.as_ref().unwrap(), "VmHWM")
    }
}
