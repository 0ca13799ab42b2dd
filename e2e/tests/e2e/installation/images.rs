//! The images that Podman builds from the Containerfiles. `cargo verify` builds them before it starts the cluster.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::cluster::images::podman::{self, NAMES, REGISTRY, TAG};
use decree_e2e::install::{NAMESPACE, RELEASE};
use decree_e2e::{Namespace, TestCluster};
use decree_wire::hook::JAVA_JAR;
use serde_json::Value;
use tempfile::TempDir;

use super::tutorial::{self, DEPLOY, PODS};

const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_built_images_serve_a_replicated_write() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    podman::load(&cluster)?;
    tutorial::follow(&cluster, REGISTRY, &[DEPLOY], |namespace| {
        ensure_built_images_run(namespace)?;
        let agents = namespace.wait_agents("approvals", PODS, TIMEOUT)?;
        let states: Vec<Value> =
            agents.iter().map(|agent| agent.read_after_barrier("/state")).collect::<Result<_>>()?;
        let payments = states[0].as_array().context("read the payments")?;
        ensure!(payments.len() == 1 && payments[0]["amount"] == 800, "{payments:?}");
        ensure!(states.iter().all(|state| *state == states[0]), "{states:?}");
        Ok(())
    })
}

fn ensure_built_images_run(namespace: &Namespace) -> Result<()> {
    let deployment = namespace.cluster().kubectl_json(&["-n", NAMESPACE, "get", "deployment", RELEASE])?;
    let operator = &deployment["spec"]["template"]["spec"]["containers"][0];
    ensure!(operator["image"] == format!("{REGISTRY}/operator:{TAG}"), "{operator}");
    for pod in namespace.list_json("pods", "")? {
        // A dedicated voter has no application, so its sidecar is an ordinary container.
        let lists = ["initContainers", "containers"].map(|list| pod["spec"][list].as_array());
        let mut containers = lists.into_iter().flatten().flatten();
        let sidecar = containers.find(|container| container["name"] == decree_wire::pod::CONTAINER);
        let sidecar = sidecar.context("find the sidecar")?;
        ensure!(sidecar["image"] == format!("{REGISTRY}/sidecar:{TAG}"), "{sidecar}");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_built_images_record_their_upgraded_packages() -> Result<()> {
    for name in NAMES {
        let root = unpack(name)?;
        let root = root.path();
        assert!(fs::read_to_string(root.join("etc/os-release"))?.contains("ID=debian"));
        for package in ["ca-certificates", "libc6", "libgcc-s1", "libssl3"] {
            // The base image has no security updates, so it is older wherever this machine has one.
            let recorded = version(root, package)?;
            let installed = version(Path::new("/"), package)?;
            let compared =
                Command::new("dpkg").args(["--compare-versions", &recorded, "ge", &installed]).status()?;
            assert!(compared.success(), "{name} has {package} {recorded}, but {installed} exists");
            assert!(root.join(format!("usr/share/doc/{package}/copyright")).is_file(), "{name}: {package}");
        }
        assert!(version(root, "gcc").is_err(), "{name} records a package that it does not contain");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_built_sidecar_image_has_a_java_hook_that_its_user_can_read() -> Result<()> {
    let root = unpack("sidecar")?;
    let jar = root.path().join(JAVA_JAR);
    assert!(fs::read(&jar)?.starts_with(b"PK"));
    assert_ne!(fs::metadata(&jar)?.mode() & 0o004, 0);
    Ok(())
}

/// Unpacks the only layer of an image.
fn unpack(name: &str) -> Result<TempDir> {
    let archive = podman::archive(&TestCluster::of_test()?, name)?;
    let saved = tempfile::tempdir()?;
    tar::Archive::new(fs::File::open(archive)?).unpack(&saved)?;
    let manifest: Value = serde_json::from_slice(&fs::read(saved.path().join("manifest.json"))?)?;
    let layer = manifest[0]["Layers"][0].as_str().context("find the layer")?;
    let root = tempfile::tempdir()?;
    tar::Archive::new(fs::File::open(saved.path().join(layer))?).unpack(&root)?;
    Ok(root)
}

/// The version of a package, as dpkg reads it from the records below `root`.
fn version(root: &Path, package: &str) -> Result<String> {
    let mut query = Command::new("dpkg-query");
    query.arg("--admindir").arg(root.join("var/lib/dpkg"));
    let output = query.args(["--show", "--showformat=${Version}\n", package]).output()?;
    let versions = String::from_utf8(output.stdout)?;
    let version = versions.split_whitespace().next();
    version.map(str::to_owned).with_context(|| format!("find {package} in {}", root.display()))
}
