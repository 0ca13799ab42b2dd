//! Three Kafka nodes in combined broker and controller mode, with plaintext, TLS and SASL listeners.

mod python;
mod tools;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::cluster::pki::{CertificateAuthority, Subject};
use crate::cluster::process::{self, Program};
use crate::cluster::{BROKERS, TestCluster, broker_address, broker_name};
use crate::util::log_file;

/// Listener ports. The SASL listeners support SCRAM-SHA-512, PLAIN and OAUTHBEARER.
pub(crate) const PLAINTEXT: u16 = 9092;
pub const TLS: u16 = 9093;
pub const MUTUAL_TLS: u16 = 9094;
pub const SASL: u16 = 9095;
pub const SASL_TLS: u16 = 9096;
/// Plaintext port of a broker that a test has moved.
pub(crate) const MOVED_PORT: u16 = 9192;

/// SASL user names and passwords. `ADMIN` is a superuser, and `USER` is subject to ACLs.
pub(crate) const ADMIN: (&str, &str) = ("admin", "admin-secret");
pub const USER: (&str, &str) = ("decree", "decree-secret");

/// The scope that an OAuth token needs.
pub const OAUTH_SCOPE: &str = "kafka";

const CLUSTER_ID: &str = "DecreeBedKafka00000001";
/// Starting three brokers during a compilation on two cores has taken more than 90 s.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether [`create`] has completed.
pub(crate) fn is_created(cluster: &TestCluster) -> bool {
    // `create` writes this file last.
    disk(cluster, BROKERS).join("bootstrap.checkpoint").exists()
}

/// Whether all brokers are running.
pub(crate) fn all_running(cluster: &TestCluster) -> bool {
    (1..=BROKERS).all(|broker| process::is_alive(cluster, &process_name(broker)))
}

/// Prepares the brokers' certificates, settings and disks, unless that was done.
pub(crate) fn create(cluster: &TestCluster) -> Result<()> {
    if is_created(cluster) {
        return Ok(());
    }
    // Remove leftovers of an interrupted start, because a disk can be formatted only once.
    let directory = cluster.dir().join("kafka");
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("remove {}", directory.display()))?;
    }
    let authority = CertificateAuthority::create(cluster, "kafka/pki")?;
    let client = Subject { name: USER.0, ..Subject::default() };
    authority.sign("client", &client)?;
    for broker in 1..=BROKERS {
        let name = format!("kafka-{broker}.kafka");
        let domains = ["", ".svc", ".svc.cluster.local"].map(|domain| format!("{name}{domain}"));
        let hosts = domains.into_iter().chain([broker_address(broker)]).collect();
        authority.sign(&broker_name(broker), &Subject { name: &name, hosts, ..Subject::default() })?;
        set_port(cluster, broker, PLAINTEXT)?;
    }
    format_disks(cluster)
}

/// Writes a hosts file with every name that a broker resolves: the host's and the brokers'.
fn write_hosts(cluster: &TestCluster) -> Result<PathBuf> {
    let file = cluster.dir().join("kafka/hosts");
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname").context("read the machine's name")?;
    let brokers = (1..=BROKERS).map(|broker| format!("{} kafka-{broker}.kafka\n", broker_address(broker)));
    let text = format!("127.0.0.1 localhost {hostname}{}", brokers.collect::<String>());
    fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
    Ok(file)
}

impl TestCluster {
    /// Issues another TLS client certificate, like `client.crt` and `client.key` but named `file`.
    pub fn sign_kafka_client(&self, file: &str) -> Result<()> {
        CertificateAuthority::open(self, "kafka/pki")?
            .sign(file, &Subject { name: USER.0, ..Subject::default() })
    }
}

/// Formats the first broker's disk and copies it. The others differ in only two lines, and each format starts
/// a JVM.
fn format_disks(cluster: &TestCluster) -> Result<()> {
    let scram = |(name, password): (&str, &str)| format!("SCRAM-SHA-512=[name={name},password={password}]");
    let config = settings_file(cluster, 1).display().to_string();
    let users = [ADMIN, USER].into_iter().flat_map(|user| ["--add-scram".to_owned(), scram(user)]);
    Program::new("kafka-format", broker_name(1), "java")
        .args(tools::java(cluster))
        .args(["kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config", &config])
        .args(users)
        .run(cluster)?;

    let first = disk(cluster, 1);
    let properties = fs::read_to_string(first.join("meta.properties")).context("read a formatted disk")?;
    for broker in 2..=BROKERS {
        let lines = properties.lines().map(|line| match line.split_once('=') {
            Some(("node.id", _)) => format!("node.id={broker}\n"),
            Some(("directory.id", id)) => format!("directory.id={}\n", sibling_id(id, broker)),
            _ => format!("{line}\n"),
        });
        let disk = disk(cluster, broker);
        fs::create_dir_all(&disk)?;
        fs::write(disk.join("meta.properties"), lines.collect::<String>())?;
        fs::copy(first.join("bootstrap.checkpoint"), disk.join("bootstrap.checkpoint"))?;
    }
    Ok(())
}

/// Derives a distinct directory id by changing the first base64 character.
fn sibling_id(id: &str, broker: usize) -> String {
    let replacement =
        ["Q", "R", "S", "T", "U"].into_iter().filter(|prefix| !id.starts_with(prefix)).nth(broker % 4);
    format!("{}{}", replacement.unwrap_or("V"), id.get(1..).unwrap_or_default())
}

fn disk(cluster: &TestCluster, broker: usize) -> PathBuf {
    cluster.dir().join("kafka").join(broker_name(broker))
}

fn settings_file(cluster: &TestCluster, broker: usize) -> PathBuf {
    cluster.dir().join("kafka").join(format!("{}.properties", broker_name(broker)))
}

/// Restores the default port of brokers that an interrupted test moved. Those brokers stop and must be
/// restarted.
pub(crate) fn restore_default_ports(cluster: &TestCluster) -> Result<()> {
    let configured = (1..=BROKERS).filter(|broker| settings_file(cluster, *broker).exists());
    configured.into_iter().try_for_each(|broker| set_port(cluster, broker, PLAINTEXT))
}

/// Sets the port of a broker's plaintext listener. If the configuration changes, the broker stops and must be
/// restarted.
pub(crate) fn set_port(cluster: &TestCluster, broker: usize, port: u16) -> Result<()> {
    let file = settings_file(cluster, broker);
    let settings = settings(cluster, broker, port);
    if fs::read_to_string(&file).is_ok_and(|found| found == settings) {
        return Ok(());
    }
    stop(cluster, broker, Signal::TERM)?;
    fs::write(&file, settings).with_context(|| format!("write {}", file.display()))
}

fn settings(cluster: &TestCluster, broker: usize, port: u16) -> String {
    let address = broker_address(broker);
    let voters: Vec<String> =
        (1..=BROKERS).map(|voter| format!("{voter}@{}:9090", broker_address(voter))).collect();
    let clients = format!(
        "PLAINTEXT://{address}:{port},TLS://{address}:{TLS},MUTUAL://{address}:{MUTUAL_TLS},\
         SASL://{address}:{SASL},SASLTLS://{address}:{SASL_TLS}"
    );
    let plain = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_{}=\"{}\" user_{}=\"{}\";",
        ADMIN.0, ADMIN.1, USER.0, USER.1
    );
    // Tokens are unsigned. The brokers check their scope, and close a connection whose token has expired.
    let oauth = format!(
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
         unsecuredLoginStringClaim_sub=\"broker\" unsecuredValidatorRequiredScope=\"{OAUTH_SCOPE}\" \
         unsecuredValidatorAllowableClockSkewMs=\"1000\";"
    );
    let sasl: String = ["sasl", "sasltls"]
        .map(|listener| {
            format!(
                "listener.name.{listener}.sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN,OAUTHBEARER
listener.name.{listener}.oauthbearer.sasl.jaas.config={oauth}
listener.name.{listener}.oauthbearer.connections.max.reauth.ms=3600000
listener.name.{listener}.plain.sasl.jaas.config={plain}
listener.name.{listener}.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"
            )
        })
        .concat();
    format!(
        "process.roles=broker,controller
node.id={broker}
controller.quorum.voters={voters}
controller.listener.names=CONTROLLER
listeners=CONTROLLER://{address}:9090,{clients}
advertised.listeners={clients}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TLS:SSL,MUTUAL:SSL,SASL:SASL_PLAINTEXT,SASLTLS:SASL_SSL
inter.broker.listener.name=PLAINTEXT
{sasl}ssl.keystore.type=PEM
ssl.keystore.location={key}
ssl.truststore.type=PEM
ssl.truststore.location={ca}
listener.name.mutual.ssl.client.auth=required
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
# The brokers connect to each other anonymously, on the plaintext listener.
super.users=User:ANONYMOUS;User:{admin}

log.dirs={disk}
auto.create.topics.enable=false
default.replication.factor=3
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=3
offsets.topic.replication.factor=3
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
share.coordinator.state.topic.num.partitions=3
share.coordinator.state.topic.replication.factor=3
share.coordinator.state.topic.min.isr=2
# Small: three brokers share two cores and a little memory.
num.network.threads=2
num.io.threads=4
background.threads=2
log.cleaner.dedupe.buffer.size=8388608
",
        voters = voters.join(","),
        key = cluster.dir().join(format!("kafka/pki/{}.pem", broker_name(broker))).display(),
        ca = cluster.dir().join("kafka/pki/ca.crt").display(),
        admin = ADMIN.0,
        disk = disk(cluster, broker).display(),
    )
}

fn process_name(broker: usize) -> String {
    format!("kafka-{broker}")
}

/// JIT compilation mode of a broker's JVM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JitMode {
    /// C1 only. C2 costs a minute of CPU time, which tests are too short to recoup.
    ClientOnly,
    /// The JVM's default, as in production.
    Tiered,
}

/// Starts brokers and waits until each has joined the cluster.
pub(crate) fn start(
    cluster: &TestCluster,
    jit: JitMode,
    brokers: impl IntoIterator<Item = usize>,
) -> Result<()> {
    let started: Result<Vec<_>> = brokers.into_iter().map(|broker| start_one(cluster, jit, broker)).collect();
    for (name, before) in started? {
        let log = cluster.logs().join(format!("{name}.log"));
        process::wait_ready(cluster, &[&name], START_TIMEOUT, || {
            let output = log_file::read_from(&log, before);
            ensure!(output.contains("Kafka Server started"), "the broker has not joined the cluster yet");
            Ok(())
        })?;
    }
    Ok(())
}

/// Starts a broker. Returns its process name and the previous length of its log.
fn start_one(cluster: &TestCluster, jit: JitMode, broker: usize) -> Result<(String, usize)> {
    let name = process_name(broker);
    let before = log_file::length(&cluster.logs().join(format!("{name}.log")));
    if process::is_alive(cluster, &name) {
        return Ok((name, 0));
    }
    Program::new(&name, broker_name(broker), "java")
        // With SASL, a broker resolves its own name for each connection, on a shared network thread. No name
        // server is reachable here, so each lookup could block for five seconds.
        .arg(format!("-Djdk.net.hosts.file={}", write_hosts(cluster)?.display()))
        .args(["-Xms96m", "-Xmx384m", "-XX:+UseSerialGC", "-XX:-UsePerfData"])
        .args((jit == JitMode::ClientOnly).then_some("-XX:TieredStopAtLevel=1"))
        .args(["-cp".to_owned(), format!("{}/*", cluster.parts.kafka.display()), "kafka.Kafka".to_owned()])
        .arg(settings_file(cluster, broker).display().to_string())
        .start(cluster)?;
    Ok((name, before))
}

/// Stops a broker: gracefully with SIGTERM, or immediately with SIGKILL.
pub(crate) fn stop(cluster: &TestCluster, broker: usize, signal: Signal) -> Result<()> {
    ensure!((1..=BROKERS).contains(&broker), "there is no broker {broker}, only 1 to {BROKERS}");
    process::stop(cluster, &process_name(broker), signal, Duration::from_secs(60))
}
