//! A standalone Pulsar on the switch, with plain and TLS listeners. It runs only on request.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::client::Client;
use crate::cluster::pki::{CertificateAuthority, Subject};
use crate::cluster::process::{self, Program};
use crate::cluster::{SWITCH, TestCluster};
use crate::util::command::finish;

/// The broker's listeners.
pub const SERVICE_URL: &str = "pulsar://10.77.0.1:6650";
pub const ADMIN_URL: &str = "http://10.77.0.1:8650";
pub const TLS_SERVICE_URL: &str = "pulsar+ssl://10.77.0.1:6651";
pub const TLS_ADMIN_URL: &str = "https://10.77.0.1:8651";
/// A valid token. The broker also accepts clients without one.
pub const TOKEN: &str = include_str!("../../parts/pulsar/token");

const NAME: &str = "pulsar";
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// What the broker is tuned for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tuning {
    /// Starts quickly, and rolls its ledgers over after a hundred entries.
    Tests,
    /// The defaults of Pulsar and the JVM.
    Benchmarks,
    /// The defaults, except that new messages are dispatched without delay, as the manual recommends.
    LowLatency,
}

impl TestCluster {
    /// Starts Pulsar unless it runs, and waits until it is ready. It keeps its data from an earlier start.
    pub fn start_pulsar(&self, tuning: Tuning) -> Result<()> {
        self.ensure_local("start Pulsar")?;
        let part = &self.parts.pulsar;
        let data = self.dir().join(NAME);
        if !process::is_alive(self, NAME) {
            if data.join("metadata").exists() {
                unregister_bookie(part, &data.join("metadata"))?;
            }
            Program::new(NAME, "switch", "java")
                .arg(format!("-Djdk.net.hosts.file={}", write_hosts(self)?.display()))
                .args((tuning == Tuning::Tests).then_some("-XX:TieredStopAtLevel=1"))
                .args(["-cp".to_owned(), format!("{}/*", part.display())])
                .arg(format!("@{}", part.join("java.options").display()))
                .arg(format!("--config={}", write_settings(self, tuning)?.display()))
                .arg(format!("--metadata-dir={}", data.join("metadata").display()))
                .arg(format!("--bookkeeper-dir={}", data.join("bookkeeper").display()))
                .start(self)?;
        }
        self.inside(|| {
            process::wait_ready(self, &[NAME], START_TIMEOUT, || {
                let namespaces = Client::new(ADMIN_URL).get_json("/admin/v2/namespaces/public")?;
                ensure!(namespaces.to_string().contains("public/default"), "it has only {namespaces}");
                Ok(())
            })
        })
    }

    /// Kills Pulsar if it runs.
    pub fn kill_pulsar(&self) -> Result<()> {
        process::stop(self, NAME, Signal::KILL, Duration::from_secs(60))
    }

    /// The CA certificate of Pulsar's TLS listeners.
    pub fn pulsar_ca(&self) -> PathBuf {
        self.dir().join("pulsar/pki/ca.crt")
    }
}

/// Prepares the metadata of a killed broker for a restart. The Java source explains why.
fn unregister_bookie(part: &Path, metadata: &Path) -> Result<()> {
    let mut command = Command::new("java");
    command.arg(format!("-Djdk.net.hosts.file={}", metadata.with_file_name("hosts").display()));
    command.arg("-cp").arg(part.join("*")).arg(part.join("UnregisterBookie.java")).arg(metadata);
    let output = finish("UnregisterBookie.java", &mut command, "", START_TIMEOUT)?;
    ensure!(output.status.success(), "unregister Pulsar's bookie: {output:?}");
    Ok(())
}

/// No name server knows the machine's own name here, and each lookup would wait for a timeout.
fn write_hosts(cluster: &TestCluster) -> Result<PathBuf> {
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname").context("read the machine's name")?;
    write(cluster, "hosts", &format!("127.0.0.1 localhost {hostname}"))
}

fn write_settings(cluster: &TestCluster, tuning: Tuning) -> Result<PathBuf> {
    if !cluster.pulsar_ca().exists() {
        let subject = Subject { name: NAME, hosts: vec![SWITCH.to_owned()], ..Subject::default() };
        CertificateAuthority::create(cluster, "pulsar/pki")?.sign("broker", &subject)?;
    }
    let shared =
        fs::read_to_string(cluster.parts.pulsar.join("standalone.conf")).context("read Pulsar's settings")?;
    let tuned = match tuning {
        Tuning::Tests => "managedLedgerMaxEntriesPerLedger=100\nmanagedLedgerMinLedgerRolloverTimeMinutes=0",
        Tuning::Benchmarks => "",
        Tuning::LowLatency => "managedLedgerNewEntriesCheckDelayInMillis=0",
    };
    let settings = format!(
        "{shared}
bindAddress={SWITCH}
advertisedAddress={SWITCH}
brokerServicePort=6650
brokerServicePortTls=6651
webServicePort=8650
webServicePortTls=8651
tlsCertificateFilePath={certificate}.crt
tlsKeyFilePath={certificate}.key
{tuned}
",
        certificate = cluster.dir().join("pulsar/pki/broker").display(),
    );
    write(cluster, "standalone.conf", &settings)
}

fn write(cluster: &TestCluster, name: &str, text: &str) -> Result<PathBuf> {
    let directory = cluster.dir().join(NAME);
    let file = directory.join(name);
    fs::create_dir_all(&directory)
        .and_then(|()| fs::write(&file, text))
        .with_context(|| format!("write {}", file.display()))?;
    Ok(file)
}
