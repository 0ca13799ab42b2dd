//! The kubelet evicts a pod whose emptyDir exceeds its limit, so a sidecar keeps no copy of a volume that does not fit.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::{CONTAINER, path};
use serde_json::{Value, json};

use super::fixture::{Application, ENGINE};

/// The size limit of the sidecar's default volume.
const LIMIT_MIB: u64 = 1024;
const EXCESSIVE_MIB: u64 = LIMIT_MIB + 32;
/// The kubelet measures volumes every one to two minutes.
const TIMEOUT: Duration = Duration::from_secs(400);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_volume_larger_than_the_default_empty_dir_is_snapshotted_within_it_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("kept-copy", |namespace| {
        namespace.start_s3()?;
        let mut engine = Application::OpaOnDisk.engine(namespace, Backend::Kafka)?;
        engine["spec"]["snapshots"]["everyCommands"] = json!(1);
        namespace.apply_on(engine, Backend::Kafka)?;
        namespace.apply(&manifests::opa_on_disk(ENGINE, 1).to_string())?;
        let agent = namespace.wait_agents(ENGINE, 1, TIMEOUT)?.remove(0);
        let pod = namespace.get_json("pod", &agent.pod)?;
        let state = in_container(namespace, &pod, CONTAINER, path::STATE)?;
        write_excessive_file(&in_container(namespace, &pod, "opa", "/state/large")?)?;

        let write = Request {
            method: "PUT",
            path: "/v1/data/key".into(),
            id: Some("first".into()),
            body: "1".into(),
            ..Request::default()
        };
        agent.replicated().send_acknowledged(&write, TIMEOUT)?;
        let snapshots = namespace.wait("a snapshot of the large file", TIMEOUT, || {
            let snapshots = agent.status()?["snapshots"].take();
            ensure!(snapshots["newest"].is_object(), "{snapshots}");
            Ok(Some(snapshots))
        })?;
        ensure!(snapshots["volumeBytes"] == LIMIT_MIB << 20, "{snapshots}");
        let used = namespace.wait("the volume's usage", TIMEOUT, || used_mib(&state).map(Some))?;
        ensure!(used < LIMIT_MIB / 2, "the sidecar's volume holds {used} MiB");
        namespace.wait_agents(ENGINE, 1, TIMEOUT)?;
        let after = namespace.get_json("pod", &agent.pod)?;
        ensure!(after["status"]["phase"] == "Running", "{}", after["status"]);

        // The control: a copy would have got the pod evicted.
        write_excessive_file(&state.join("large"))?;
        let event = namespace.wait_event(&agent.pod, "exceeds the limit", TIMEOUT)?;
        ensure!(event["reason"] == "Evicted", "{event}");
        Ok(())
    })
}

/// Where this process finds a container's file.
fn in_container(namespace: &Namespace, pod: &Value, container: &str, path: &str) -> Result<PathBuf> {
    let process = namespace.cluster().container_process(pod, container)?;
    Ok(format!("/proc/{}/root{path}", process.id()).into())
}

/// The content compresses well, and has no zeros, which a copy could leave out.
fn write_excessive_file(path: &Path) -> Result<()> {
    let mut file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    let mebibyte = vec![7; 1 << 20];
    for _ in 0..EXCESSIVE_MIB {
        file.write_all(&mebibyte)?;
    }
    Ok(())
}

/// Fails if a file is deleted meanwhile.
fn used_mib(directory: &Path) -> Result<u64> {
    let output = Command::new("du").arg("-sm").arg(directory).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    Ok(text.split_whitespace().next().context("read the output of du")?.parse()?)
}
