//! Installs Decree on a cluster: builds the binaries, loads the images, and installs the Helm charts.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::TestCluster;
use crate::cluster::images::{self, Image};
pub use crate::cluster::{OPERATOR as RELEASE, OPERATOR_NAMESPACE as NAMESPACE};
use crate::parts::progress::Progress;
use crate::parts::{Parts, Release};
use crate::util::command::run_uncaptured;
use crate::util::wait;

/// Output directory of the Cargo profile that tests use.
const TEST_PROFILE: &str = "debug";
/// Cargo profile of released images.
const RELEASE_PROFILE: &str = "dist";
/// Long enough for the whole test suite on a busy machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// The root of the checkout that this program was built from.
pub fn workspace() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_owned()
}

/// Where compiled crates are kept.
pub fn target_directory(cluster: &TestCluster) -> Result<PathBuf> {
    decree_start::target(&workspace(), cluster.parts.cache()).context("find the folder of compiled crates")
}

/// Installs the compilers and libraries, and builds all parts of the test cluster.
pub fn prepare(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    cluster.parts.ensure(progress)
}

/// A cargo command in the workspace.
pub fn cargo(cluster: &TestCluster, arguments: &[&str]) -> Result<Command> {
    let mut cargo = Command::new("cargo");
    let target = target_directory(cluster)?;
    let copy = decree_start::prepare(&mut cargo, &workspace(), &target).context("prepare cargo")?;
    let copy = copy.with_context(|| {
        let directory = target.display();
        format!("another checkout is being compiled in {directory}; wait for it, or set CARGO_TARGET_DIR to another directory")
    })?;
    cargo.args(arguments).current_dir(copy);
    Ok(cargo)
}

/// Runs a command to completion with its output visible.
pub fn check(command: &mut Command, what: &str) -> Result<()> {
    let status = run_uncaptured(what, command, RUN_TIMEOUT)?;
    ensure!(status.success(), "{what} failed ({status}); see its output above");
    Ok(())
}

/// Compiles the programs that run in the cluster.
pub fn build(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    // The whole workspace, so that dependencies get the same features as in `cargo verify`.
    let packages = ["--workspace", "--bins"];
    progress.step("compiling Decree", None, || {
        check(
            &mut cargo(cluster, &[&["build", "--locked", "--quiet"], &packages[..]].concat())?,
            "cargo build",
        )
    })
}

/// Compiles packages with the release image profile and returns the binary directory. Benchmarks need this
/// profile, and an optimized build can fail where a debug build succeeds.
pub fn build_release(cluster: &TestCluster, packages: &[&str], progress: &Progress) -> Result<PathBuf> {
    progress.step(&format!("compiling {} with the dist profile", packages.join(" and ")), None, || {
        let mut build = cargo(cluster, &["build", "--locked", "--quiet", "--profile", RELEASE_PROFILE])?;
        for package in packages {
            build.args(["--package", package]);
        }
        check(&mut build, "cargo build")
    })?;
    Ok(target_directory(cluster)?.join(RELEASE_PROFILE))
}

/// Builds the images of [`images::podman`]. A test cannot, because no package registry is reachable from the cluster.
pub fn build_with_podman(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    Parts::ensure_image_tools(progress)?;
    progress.step("building the images with Podman", None, || {
        check(images::podman::build_command(cluster).current_dir(workspace()), "podman build")
    })
}

/// Loads the Decree and test application images onto every node of a running test cluster.
pub fn load_images(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    let binaries = target_directory(cluster)?.join(TEST_PROFILE);
    progress.step("loading images onto the nodes", None, || {
        images::load(cluster, &operator_image(cluster, TEST_PROFILE)?)?;
        images::load(cluster, &sidecar_image(cluster, "sidecar")?)?;
        for (image, binary) in [
            ("recorder", binaries.join("recorder")),
            ("counter", binaries.join("counter")),
            ("approver", binaries.join("approver")),
            ("door", binaries.join("door")),
            ("opa", cluster.parts.opa_binary()),
        ] {
            images::load(cluster, &Image::of_binary(&cluster.image(image), &binary)?)?;
        }
        Ok(())
    })
}

/// This checkout's sidecar image, under the short name `name`. It lacks the Java hook on a machine without a JDK, which
/// the demo does not need.
pub fn sidecar_image(cluster: &TestCluster, name: &str) -> Result<Image> {
    let binary = target_directory(cluster)?.join(TEST_PROFILE).join("decree-sidecar");
    let containerfile = workspace().join("sidecar/Containerfile");
    let image = Image::of_containerfile(&cluster.image(name), &containerfile, &binary)?;
    if images::java::has_jdk() { image.with_java_hook(&containerfile, &binary) } else { Ok(image) }
}

fn operator_image(cluster: &TestCluster, profile: &str) -> Result<Image> {
    let binary = target_directory(cluster)?.join(profile).join("decree-operator");
    Image::of_containerfile(&cluster.image("operator"), &workspace().join("operator/Containerfile"), &binary)
}

/// The operator pod that holds the leader Lease.
pub fn leader(cluster: &TestCluster) -> Result<String> {
    let lease = cluster.kubectl_json(&["--namespace", NAMESPACE, "get", "lease", RELEASE])?;
    lease["spec"]["holderIdentity"]
        .as_str()
        .map(str::to_owned)
        .context("find the holder of the operator's Lease")
}

/// The current CA certificate. `of` is `webhook-tls` or `peers`.
pub fn authority(cluster: &TestCluster, of: &str) -> Result<String> {
    let secret = format!("{RELEASE}-{of}");
    let template = "go-template={{index .data \"ca.crt\" | base64decode}}";
    let text = cluster.kubectl(&["--namespace", NAMESPACE, "get", "secret", &secret, "-o", template])?;
    ensure!(text.contains("BEGIN CERTIFICATE"), "Secret {secret} has no CA certificate");
    Ok(text)
}

/// The CA bundle that the API server uses to verify the webhook.
pub fn webhook_bundle(cluster: &TestCluster) -> Result<String> {
    let template = "go-template={{(index .webhooks 0).clientConfig.caBundle | base64decode}}";
    cluster.kubectl(&["get", "mutatingwebhookconfiguration", RELEASE, "-o", template])
}

/// Helm values that select this cluster's images.
pub fn values(cluster: &TestCluster) -> Vec<String> {
    image_values(cluster, "operator", "sidecar")
}

fn image_values(cluster: &TestCluster, operator: &str, sidecar: &str) -> Vec<String> {
    let image = |key: &str, name: &str| {
        let image = cluster.image(name);
        let (repository, tag) = image.rsplit_once(':').unwrap_or((&image, "latest"));
        [format!("{key}.repository={repository}"), format!("{key}.tag={tag}")]
    };
    [image("image", operator), image("sidecar.image", sidecar)].concat()
}

/// Installs or upgrades both charts and waits until the operator is ready.
pub fn helm(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    helm_of(cluster, TEST_PROFILE, &[], progress)
}

/// Runs `work` while the operator is limited to `namespaces`, which must exist. No other test may run meanwhile.
pub fn with_limited_operator<T>(
    cluster: &TestCluster,
    namespaces: &[&str],
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let install = |values: &[String]| {
        helm_of(cluster, TEST_PROFILE, values, &Progress::new())?;
        wait_for_rollout(cluster)
    };
    let result = install(&[format!("watchNamespaces={{{}}}", namespaces.join(","))]).and_then(|()| work());
    let restored = install(&[]);
    result.and_then(|value| restored.map(|()| value))
}

/// Waits until the operator's pods are ready, and the previous ones are gone.
pub fn wait_for_rollout(cluster: &TestCluster) -> Result<()> {
    cluster.kubectl(&[
        "--namespace",
        NAMESPACE,
        "rollout",
        "status",
        "deployment",
        RELEASE,
        "--timeout=100s",
    ])?;
    wait::until_every(
        Duration::from_secs(1),
        "the old operator pods to terminate",
        Duration::from_secs(120),
        || {
            let pods = cluster.list(NAMESPACE, "pods", "app.kubernetes.io/component=operator")?;
            Ok(pods.iter().all(|pod| pod["metadata"]["deletionTimestamp"].is_null()).then_some(()))
        },
    )
}

/// Replaces the installation with a release, which [`Parts::ensure_released`] builds.
pub fn released(cluster: &TestCluster, release: Release, progress: &Progress) -> Result<()> {
    let directory = cluster.parts.released(release);
    progress.step(&format!("installing release {} with Helm", release.commit), None, || {
        for (image, program) in
            [("released-operator", "decree-operator"), ("released-sidecar", "decree-sidecar")]
        {
            images::load(cluster, &Image::of_binary(&cluster.image(image), &directory.join(program))?)?;
        }
        let values = image_values(cluster, "released-operator", "released-sidecar");
        install_charts(cluster, &directory.join("charts"), &values)
    })
}

fn helm_of(cluster: &TestCluster, profile: &str, extra: &[String], progress: &Progress) -> Result<()> {
    progress.step("installing Decree with Helm", None, || {
        let mut values = values(cluster);
        values.extend_from_slice(extra);
        if cluster.as_external().is_none() {
            // The tag is reused across builds, so annotate the pods with the digest to trigger a rollout.
            let image = operator_image(cluster, profile)?.digest();
            values.push(format!("podAnnotations.image=sha256-{image}"));
            // Tests saturate the nodes, which then share CPU time by requests. The default request equals one
            // sidecar's, which is too little to reconcile every test's engine and renew the Lease in time.
            values.push("resources.requests.cpu=250m".to_owned());
        }
        install_charts(cluster, &workspace().join("charts"), &values)
    })
}

/// Upgrades only the CRDs, which is the first half of an upgrade.
pub fn crds(cluster: &TestCluster) -> Result<()> {
    install_chart(cluster, "decree-crds", &workspace().join("charts/decree-crds"), &[])
}

fn install_charts(cluster: &TestCluster, charts: &Path, values: &[String]) -> Result<()> {
    install_chart(cluster, "decree-crds", &charts.join("decree-crds"), &[])?;
    install_chart(cluster, RELEASE, &charts.join("decree"), values)
}

fn install_chart(cluster: &TestCluster, release: &str, chart: &Path, values: &[String]) -> Result<()> {
    let chart = chart.display().to_string();
    let options = ["--namespace", NAMESPACE, "--create-namespace", "--wait", "--timeout", "180s"];
    let set: Vec<&str> = values.iter().flat_map(|value| ["--set", value.as_str()]).collect();
    cluster.helm(&[&["upgrade", "--install", release, &chart][..], &options, &set].concat()).map(drop)
}
