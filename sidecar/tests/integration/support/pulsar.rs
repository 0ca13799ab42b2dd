//! A standalone Pulsar on loopback. `DECREE_PULSAR` names the directory with its jars and shared settings.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use decree_pulsar::{Admin, Connection, LogTopic, Retention, Token, index_topic};

use super::client::request;
use super::ports::free_port;
use crate::wait::Deadline;

const START_TIMEOUT: Duration = Duration::from_secs(240);
/// Small, so that every test crosses ledger rollovers.
pub(crate) const ENTRIES_PER_LEDGER: u64 = 16;

/// Creates the topics of a log and starts it, as the operator does.
pub(crate) async fn start_log(admin: &Admin, connection: &Connection, topic: &str) {
    // A broker that has just started fails requests until it has loaded the topic policies. The operator
    // retries too.
    let start = || async {
        admin.provision(topic, Retention::Unlimited).await?;
        LogTopic::start(connection, topic).await
    };
    let deadline = Deadline::after(START_TIMEOUT).with_interval(Duration::from_millis(500));
    while let Err(error) = start().await {
        deadline.tick(&format!("the log starts: {error}")).await;
    }
    admin.provision(&index_topic(topic), Retention::Unlimited).await.unwrap();
}

/// Killed on drop.
pub(crate) struct Broker {
    jars: PathBuf,
    folder: tempfile::TempDir,
    /// The ports of the binary protocol, the admin API and the bookie.
    ports: [u16; 3],
    child: Option<Child>,
}

impl Broker {
    pub(crate) fn start() -> Self {
        Self::with_ledger_size(ENTRIES_PER_LEDGER)
    }

    pub(crate) fn with_ledger_size(entries: u64) -> Self {
        let jars = PathBuf::from(std::env::var("DECREE_PULSAR").expect("DECREE_PULSAR names Pulsar's jars"));
        let folder = tempfile::tempdir().unwrap();
        let ports = std::array::from_fn(|_| free_port());
        // Without `allowEphemeralPorts`, the bookie ignores its port and picks one that may be taken at the restart.
        let settings = format!(
            "{}\nbindAddress=127.0.0.1\nadvertisedAddress=127.0.0.1\nlisteningInterface=lo\n\
             brokerServicePort={}\nwebServicePort={}\nallowEphemeralPorts=true\n\
             managedLedgerMaxEntriesPerLedger={entries}\nmanagedLedgerMinLedgerRolloverTimeMinutes=0\n",
            fs::read_to_string(jars.join("standalone.conf")).unwrap(),
            ports[0],
            ports[1],
        );
        fs::write(folder.path().join("standalone.conf"), settings).unwrap();
        let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
        fs::write(folder.path().join("hosts"), format!("127.0.0.1 localhost {host}")).unwrap();
        let mut broker = Self { jars, folder, ports, child: None };
        broker.spawn();
        broker
    }

    /// Starts the process on the existing data, and waits until it is ready.
    pub(crate) fn restart(&mut self) {
        let unregistered =
            self.java().arg(self.jars.join("UnregisterBookie.java")).arg("metadata").output().unwrap();
        assert!(unregistered.status.success(), "{unregistered:?}");
        self.spawn();
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        command
            .arg(format!("-Dlog4j2.configurationFile={}/log4j2.properties", self.jars.display()))
            .args(["-Djdk.net.hosts.file=hosts", "-XX:TieredStopAtLevel=1", "-cp"])
            .arg(self.jars.join("*"))
            .current_dir(self.folder.path());
        command
    }

    fn spawn(&mut self) {
        let log = File::create(self.folder.path().join("log")).unwrap();
        let mut command = self.java();
        command
            .arg(format!("@{}/java.options", self.jars.display()))
            .args(["--config=standalone.conf", "--metadata-dir=metadata", "--bookkeeper-dir=bookkeeper"])
            .arg(format!("--bookkeeper-port={}", self.ports[2]))
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(command.spawn().unwrap());
        let deadline = Deadline::after(START_TIMEOUT).with_interval(Duration::from_millis(500));
        while !self.admin("GET", "namespaces/public").1.contains("public/default") {
            let has_exited = self.child.as_mut().unwrap().try_wait().unwrap().is_some();
            let log = || fs::read_to_string(self.folder.path().join("log")).unwrap();
            assert!(!has_exited && !deadline.has_passed(), "Pulsar did not start:\n{}", log());
            deadline.blocking_tick("Pulsar starts");
        }
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            drop(child.kill());
            child.wait().unwrap();
        }
    }

    pub(crate) fn connection(&self) -> Connection {
        let token = fs::read_to_string(self.jars.join("token")).unwrap().trim().to_owned();
        Connection {
            service_url: format!("pulsar://127.0.0.1:{}", self.ports[0]),
            ca: None,
            token: Some(Token(token)),
        }
    }

    pub(crate) fn admin_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[1])
    }

    /// Calls the admin API, and returns the status and the body. `path` may begin with a topic's full name.
    pub(crate) fn admin(&self, method: &str, path: &str) -> (u16, String) {
        let path = format!("/admin/v2/{}", path.replace("://", "/"));
        let response = request(([127, 0, 0, 1], self.ports[1]).into(), method, &path, &[], "");
        (response.status, response.body)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let problems = log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
            for line in problems {
                eprintln!("{line}");
            }
        }
    }
}
