//! The webhook's CA is rotated under continuous admission requests, and none of them fails.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{NAMESPACE, RELEASE, authority, webhook_bundle};
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use serde_json::Value;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(90);
/// The number of clients that create pods continuously.
const CLIENTS: usize = 3;
/// How long the clients continue after the new CA becomes active.
const AFTER: Duration = Duration::from_secs(10);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn no_admission_fails_during_a_ca_rotation() -> Result<()> {
    TestCluster::of_test()?.in_namespace("rotation", |namespace| {
        let cluster = namespace.cluster();
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        let before = authority(cluster, "webhook-tls")?;
        ensure!(webhook_bundle(cluster)?.contains(&before), "the API server does not trust the active CA");

        let stop = AtomicBool::new(false);
        let admitted = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            let clients: Vec<_> =
                (0..CLIENTS).map(|_| scope.spawn(|| create_pods(namespace, &stop, &admitted))).collect();
            let rotated = stop_after(&stop, || rotate(namespace, &before));
            for client in clients {
                join(client)??;
            }
            let (announced, activated) = rotated?;
            println!(
                "announced after {announced:?}, active after {activated:?}; {} admissions, none failed",
                admitted.load(Ordering::Relaxed)
            );
            Ok(())
        })
    })
}

/// Requests a CA rotation. Returns how long it took until the new CA was announced, and until it was active.
fn rotate(namespace: &Namespace, before: &str) -> Result<(Duration, Duration)> {
    let cluster = namespace.cluster();
    let started = Instant::now();
    let secret = format!("{RELEASE}-webhook-tls");
    cluster.kubectl(&[
        "--namespace",
        NAMESPACE,
        "annotate",
        "secret",
        &secret,
        "decree.dev/rotate-ca=now",
    ])?;
    let next = namespace.wait("the next CA", TIMEOUT, || {
        // Read both in one request, because the next CA could become active between two.
        let both = "go-template={{index .data \"ca.crt\" | base64decode}}{{index .data \"next-ca.crt\" | base64decode}}";
        let both = cluster.kubectl(&["--namespace", NAMESPACE, "get", "secret", &secret, "-o", both])?;
        let next = both.strip_prefix(before.trim()).context("the next CA became active without being announced")?;
        ensure!(next.contains("BEGIN CERTIFICATE"), "no CA is announced");
        Ok(Some(next.trim().to_owned()))
    })?;
    let announced = started.elapsed();
    namespace.wait("the next CA to become active", TIMEOUT, || {
        let bundle = webhook_bundle(cluster)?;
        let is_active = authority(cluster, "webhook-tls")?.trim() == next;
        ensure!(
            !is_active || (bundle.contains(&next) && bundle.contains(before)),
            "the next CA is active, but the bundle lacks one of the two CAs"
        );
        Ok(is_active.then_some(()))
    })?;
    let activated = started.elapsed();
    std::thread::sleep(AFTER);
    ensure!(
        webhook_bundle(cluster)?.contains(before),
        "the old CA is no longer trusted, but its certificate may still be served"
    );
    let annotations = cluster.get(NAMESPACE, "secret", &secret)?;
    let annotations = &annotations["metadata"]["annotations"];
    ensure!(
        annotations["decree.dev/rotate-ca"].is_null(),
        "the rotation annotation was not removed: {annotations}"
    );
    Ok((announced, activated))
}

fn create_pods(namespace: &Namespace, stop: &AtomicBool, admitted: &AtomicUsize) -> Result<()> {
    let pod = manifests::recorder_pod(ENGINE).to_string();
    let create = ["--namespace", namespace.name(), "create", "--dry-run=server", "-o", "json", "-f", "-"];
    while !stop.load(Ordering::Relaxed) {
        let created = namespace.cluster().kubectl_with_input(&create, &pod).context("create a pod")?;
        let created: Value = serde_json::from_str(&created).context("parse what kubectl printed")?;
        let first = &created["spec"]["initContainers"][0]["name"];
        ensure!(first == CONTAINER, "a pod was admitted without a sidecar: {first}");
        admitted.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}
