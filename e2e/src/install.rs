//! Decree itself on a bed: its binaries built, its images brought to the nodes, its charts installed with Helm.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::TestCluster;
use crate::cluster::images::{self, Image};
pub use crate::cluster::{OPERATOR as RELEASE, OPERATORS_NAMESPACE as NAMESPACE};
use crate::parts::progress::Progress;
use crate::util::command::finish_silently;

/// Cargo's profile of what tests run, and where its binaries are.
const FOR_TESTS: &str = "debug";
/// The one of what users get.
const FOR_USERS: &str = "dist";
/// Every test, on a machine that is busy with other things, takes less.
const RUN_LIMIT: Duration = Duration::from_secs(3 * 3600);

/// The root of the checkout that this program was built from.
pub fn workspace() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_owned()
}

/// Where compiled crates are kept.
pub fn target_directory(cluster: &TestCluster) -> Result<PathBuf> {
    decree_start::target(&workspace(), cluster.parts.cache()).context("find the folder of compiled crates")
}

/// Installs and builds what everything else needs: compilers and libraries first of all.
pub fn prepare(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    cluster.parts.ensure(progress)
}

/// A cargo command in the workspace.
pub fn cargo(cluster: &TestCluster, arguments: &[&str]) -> Result<Command> {
    let mut cargo = Command::new("cargo");
    let target = target_directory(cluster)?;
    let copy = decree_start::prepare(&mut cargo, &workspace(), &target).context("prepare cargo")?;
    let copy = copy.with_context(|| {
        let folder = target.display();
        format!("another checkout is being compiled in {folder}; wait for it, or name another folder in CARGO_TARGET_DIR")
    })?;
    cargo.args(arguments).current_dir(copy);
    Ok(cargo)
}

/// Runs a command, whose output a person sees, to its end.
pub fn check(command: &mut Command, what: &str) -> Result<()> {
    let status = finish_silently(what, command, RUN_LIMIT)?;
    ensure!(status.success(), "{what} failed ({status}); what it printed stands above");
    Ok(())
}

/// Compiles what runs in the cluster. Cargo's own progress is shown.
pub fn build(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    let packages = ["-p", "decree-operator", "-p", "decree-sidecar", "-p", "decree-e2e", "--bins"];
    progress.step("compiling Decree", None, || {
        check(
            &mut cargo(cluster, &[&["build", "--locked", "--quiet"], &packages[..]].concat())?,
            "cargo build",
        )
    })
}

/// Compiles packages as users get them, and gives the folder of their programs: another profile measures other ones, and an
/// optimizing compiler refuses what another one takes.
pub fn build_for_users(cluster: &TestCluster, packages: &[&str], progress: &Progress) -> Result<PathBuf> {
    progress.step(&format!("compiling {} as users get it", packages.join(" and ")), None, || {
        let mut build = cargo(cluster, &["build", "--locked", "--quiet", "--profile", FOR_USERS])?;
        packages.iter().for_each(|package| _ = build.args(["--package", package]));
        check(&mut build, "cargo build")
    })?;
    Ok(target_directory(cluster)?.join(FOR_USERS))
}

/// Brings the images of this checkout, and those of the applications, to every node of a running bed.
pub fn load_images(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    let binaries = target_directory(cluster)?.join(FOR_TESTS);
    progress.step("bringing images to the nodes", None, || {
        images::load(cluster, &operator_image(cluster, FOR_TESTS)?)?;
        images::load(cluster, &sidecar_image(cluster, "sidecar")?)?;
        for (image, binary) in [
            ("recorder", binaries.join("recorder")),
            ("counter", binaries.join("counter")),
            ("door", binaries.join("door")),
            ("opa", cluster.parts.opa_binary()),
        ] {
            images::load(cluster, &Image::of_binary(&cluster.image(image), &binary)?)?;
        }
        Ok(())
    })
}

/// The sidecar's image of this checkout, under a name like that of the others.
pub fn sidecar_image(cluster: &TestCluster, name: &str) -> Result<Image> {
    let binary = target_directory(cluster)?.join(FOR_TESTS).join("decree-sidecar");
    Image::of_containerfile(&cluster.image(name), &workspace().join("sidecar/Containerfile"), &binary)
}

fn operator_image(cluster: &TestCluster, profile: &str) -> Result<Image> {
    let binary = target_directory(cluster)?.join(profile).join("decree-operator");
    Image::of_containerfile(&cluster.image("operator"), &workspace().join("operator/Containerfile"), &binary)
}

/// The pod of the operator that reconciles: it holds the Lease.
pub fn leader(cluster: &TestCluster) -> Result<String> {
    let lease = cluster.kubectl_json(&["--namespace", NAMESPACE, "get", "lease", RELEASE])?;
    lease["spec"]["holderIdentity"].as_str().map(str::to_owned).context("find who holds the operator's Lease")
}

/// The authority that signs now for the `webhook-tls` or the `peers`.
pub fn authority(cluster: &TestCluster, of: &str) -> Result<String> {
    let secret = format!("{RELEASE}-{of}");
    let template = "go-template={{index .data \"ca.crt\" | base64decode}}";
    let text = cluster.kubectl(&["--namespace", NAMESPACE, "get", "secret", &secret, "-o", template])?;
    ensure!(text.contains("BEGIN CERTIFICATE"), "Secret {secret} has none");
    Ok(text)
}

/// The authorities that the API server trusts to know the webhook by.
pub fn webhook_bundle(cluster: &TestCluster) -> Result<String> {
    let template = "go-template={{(index .webhooks 0).clientConfig.caBundle | base64decode}}";
    cluster.kubectl(&["get", "mutatingwebhookconfiguration", RELEASE, "-o", template])
}

/// What `helm install decree` is given on a bed, beside the chart.
pub fn values(cluster: &TestCluster) -> Vec<String> {
    let image = |key: &str, name: &str| {
        let image = cluster.image(name);
        let (repository, tag) = image.rsplit_once(':').unwrap_or((&image, "latest"));
        [format!("{key}.repository={repository}"), format!("{key}.tag={tag}")]
    };
    [image("image", "operator"), image("sidecar.image", "sidecar")].concat()
}

/// Installs or upgrades both charts and waits until the operator is ready.
pub fn helm(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    helm_of(cluster, FOR_TESTS, progress)
}

/// The same with the operator as users get it, and nothing beside it: compiled, brought to the nodes, installed.
pub fn operator_for_users(cluster: &TestCluster, progress: &Progress) -> Result<()> {
    build_for_users(cluster, &["decree-operator"], progress)?;
    progress.step("bringing its image to the nodes", None, || {
        images::load(cluster, &operator_image(cluster, FOR_USERS)?)
    })?;
    helm_of(cluster, FOR_USERS, progress)
}

fn helm_of(cluster: &TestCluster, profile: &str, progress: &Progress) -> Result<()> {
    let charts = workspace().join("charts");
    let chart = |name: &str| charts.join(name).display().to_string();
    progress.step("installing Decree with Helm", None, || {
        let place = ["--namespace", NAMESPACE, "--create-namespace", "--wait", "--timeout", "180s"];
        let (crds, decree) = (chart("decree-crds"), chart("decree"));
        cluster.helm(&[&["upgrade", "--install", "decree-crds", &crds][..], &place].concat())?;
        let mut values = values(cluster);
        if cluster.as_foreign().is_none() {
            // The same tag may name another image than before: a template that says which makes the Deployment roll.
            let image = operator_image(cluster, profile)?.digest();
            values.push(format!("podAnnotations.image=sha256-{image}"));
        }
        let set: Vec<&str> = values.iter().flat_map(|value| ["--set", value.as_str()]).collect();
        cluster.helm(&[&["upgrade", "--install", RELEASE, &decree][..], &place, &set].concat())?;
        Ok(())
    })
}
