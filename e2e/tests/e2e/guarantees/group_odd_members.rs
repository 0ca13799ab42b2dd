//! Faulty members and unauthorized peers: a full disk, a clock one hour ahead, certificates from a deleted
//! pod and from another engine, and garbage on the peer port. Nothing is lost, the sidecar's memory stays
//! bounded, and it logs each rejected peer.
//!
//! The test sends 256 MiB of garbage, or 1 GiB with `DECREE_LONG=1`.
//!
//! The sidecar's own tests cover clocks that are behind and leaders with skewed clocks.

mod client;
mod full;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::images;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::threads::join;
use decree_e2e::util::usage::peak_resident_kib;
use decree_e2e::{Image, Namespace, TestCluster, install};
use decree_wire::pod::{CONTAINER, port};
use serde_json::json;

use super::group::{ENGINE, GROUP_TIMEOUT, VOTERS, leader, start, under_load, verify, wait_healthy};
use super::group_remediation::revoked_uids;
use client::PeerClient;
use full::ensure_rejects_while_disk_is_full;

/// A second engine, with one agent.
const OTHER: &str = "other";
const TIMEOUT: Duration = Duration::from_secs(180);
const FIFTY_MINUTES: u64 = 50 * 60;
/// Acknowledgments to wait for after each step.
const PROGRESS_COMMANDS: usize = 20;
/// Bytes of garbage.
const SHORT: usize = 256 << 20;
const LONG: usize = 1 << 30;
/// Allowed memory growth of the sidecar, part of which is due to the clients' commands.
const SLACK_KIB: u64 = 48 << 10;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_tolerates_a_full_disk_clock_skew_unauthorized_peers_and_garbage() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let image = skewed_image(&cluster)?;
    images::load(&cluster, &image)?;
    cluster.in_namespace("odd", |namespace| {
        namespace.apply_counter_group(OTHER, 1, &manifests::counters(OTHER, 1))?;
        let service = std::thread::scope(|scope| {
            let full = scope.spawn(|| ensure_rejects_while_disk_is_full(namespace, OTHER));
            let service = start(namespace);
            join(full)??;
            service
        })?;
        let member = leader(namespace)?;
        let history = under_load(&service, "odd", |progress| {
            let deleted = replace_another(namespace, &member, image.name())?;
            progress.wait(PROGRESS_COMMANDS)?;
            sync_configuration(namespace, &member)?;
            wait_rejected(namespace, &member, &deleted, "gone")?;
            let others = namespace.wait_agents(OTHER, 1, GROUP_TIMEOUT)?;
            let unauthorized =
                PeerClient::with_key_of(namespace, others.first().context("find the other agent")?)?;
            wait_rejected(namespace, &member, &unauthorized, "engine")?;
            ensure_survives_garbage(namespace, &member)?;
            progress.wait(PROGRESS_COMMANDS)
        })?;
        verify(namespace, &namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?, &history)
    })
}

/// Builds a sidecar image whose clock is one hour ahead.
fn skewed_image(cluster: &TestCluster) -> Result<Image> {
    // From Debian's libfaketime package.
    let path = format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH);
    let library = fs::read(&path).with_context(|| format!("read {path}"))?;
    let image = install::sidecar_image(cluster, "sidecar-ahead")?.with_file("libfaketime.so.1", library);
    // Skew only the wall clock, not the monotonic clock.
    let image = image.with_environment("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    Ok(image.with_environment("FAKETIME", "+1h").with_environment("LD_PRELOAD", "/libfaketime.so.1"))
}

/// Replaces a pod other than `member` with one that uses this sidecar image. Returns a caller with the
/// deleted pod's certificate, which was accepted while that pod existed.
fn replace_another(namespace: &Namespace, member: &Agent, image: &str) -> Result<PeerClient> {
    let before = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
    let replaced = before.iter().find(|agent| agent.pod != member.pod).context("find another member")?;
    let client = PeerClient::with_key_of(namespace, replaced)?;
    namespace.wait("the member's certificate to be accepted", TIMEOUT, || {
        Ok(client.is_accepted(member)?.then_some(()))
    })?;

    let patch = json!({"spec": {"sidecar": {"image": image}}}).to_string();
    namespace.patch_engine(ENGINE, &patch)?;
    // Once this is reported, new pods get the new image.
    namespace.wait_engine_reason(ENGINE, "PodsOutdated", TIMEOUT)?;
    namespace.delete_pod(&replaced.pod)?;
    wait_healthy(namespace, VOTERS, &BTreeSet::from([replaced.pod.clone()]))?;

    let after = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
    let new = after.iter().find(|agent| before.iter().all(|old| old.pod != agent.pod));
    let clock = PeerClient::with_key_of(namespace, new.context("find the replacement pod")?)?.issued_at;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    ensure!(clock > now + FIFTY_MINUTES, "its clock is not ahead: {clock}, against {now} locally");
    Ok(client)
}

/// Speeds up delivery of the list of deleted pods. The kubelet syncs Secrets once a minute, or when the pod
/// changes.
fn sync_configuration(namespace: &Namespace, member: &Agent) -> Result<()> {
    namespace.wait("the sidecar configuration to list the deleted pod", TIMEOUT, || {
        Ok((!revoked_uids(namespace)?.is_empty()).then_some(()))
    })?;
    namespace.kubectl(&["annotate", "pod", &member.pod, "example.com/changed=true"]).map(drop)
}

/// Waits until the member rejects the caller and logs its identity.
fn wait_rejected(namespace: &Namespace, member: &Agent, client: &PeerClient, reason: &str) -> Result<()> {
    namespace.wait(&format!("{} to be refused", client.pod), TIMEOUT, || {
        ensure!(!client.is_accepted(member)?, "the connection was accepted");
        ensure_rejection_reported(namespace, member, reason, &client.pod).map(Some)
    })
}

/// Fails unless the member counted a rejection for this reason and logged it with `identity`.
fn ensure_rejection_reported(
    namespace: &Namespace,
    member: &Agent,
    reason: &str,
    identity: &str,
) -> Result<()> {
    let health = Client::new(format!("http://{}:{}", member.address, port::HEALTH));
    let request = Request { method: "GET", path: "/metrics".to_owned(), ..Request::default() };
    let metrics = health.send(&request)?.body;
    let label = format!("reason=\"{reason}\"");
    let mut refusals = metrics.lines().filter(|line| line.starts_with("decree_peer_refusals_total"));
    ensure!(refusals.any(|line| line.contains(&label)), "no refusal is counted for {reason}");
    let log = namespace.logs(&member.pod, CONTAINER)?;
    let words = ["rejected a peer", &format!("\"reason\":\"{reason}\""), identity];
    let is_logged = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
    ensure!(is_logged, "no line of its log has {words:?}");
    Ok(())
}

fn garbage_bytes() -> usize {
    short_or_long(SHORT, LONG)
}

/// Half of the garbage is not TLS. The other half starts a handshake with a maximum-length first message.
fn ensure_survives_garbage(namespace: &Namespace, member: &Agent) -> Result<()> {
    let pod = namespace.get_json("pod", &member.pod)?;
    let sidecar = namespace.cluster().container_process(&pod, CONTAINER)?.id();
    let before = peak_resident_kib(sidecar)?;
    let mut handshake = vec![0; 5 + (16 << 10)];
    handshake[..9].copy_from_slice(&[22, 3, 1, 0x40, 0, 1, 0, 0xff, 0xff]);
    for chunk in [b"garbage ".repeat(2 << 10), handshake] {
        flood(member, &chunk, garbage_bytes() / 2)?;
    }
    namespace.wait("garbage to be refused", TIMEOUT, || {
        ensure_rejection_reported(namespace, member, "handshake", "").map(Some)
    })?;
    let after = peak_resident_kib(sidecar).context("find the same sidecar after the garbage")?;
    println!("{} had {before} KiB at most before the garbage, and {after} KiB with it", member.pod);
    ensure!(after < before + SLACK_KIB, "it grew from {before} KiB to {after} KiB");
    Ok(())
}

/// Sends `bytes` bytes, reconnecting whenever the member closes the connection.
fn flood(member: &Agent, chunk: &[u8], bytes: usize) -> Result<()> {
    let mut sent = 0;
    while sent < bytes {
        let mut stream =
            TcpStream::connect((member.address.as_str(), port::PEERS)).context("connect to a member")?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        while sent < bytes
            && let Ok(written @ 1..) = stream.write(chunk)
        {
            sent += written;
        }
    }
    Ok(())
}
