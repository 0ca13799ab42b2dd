//! The output of `cargo artifacts`. Its own executable stands in for `decree`, whose release build takes too long.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use decree_e2e::install::{NAMESPACE, RELEASE};
use serde_json::Value;

use super::tools::{self, items, of_kind, run, text};

const PROGRAM: &str = env!("CARGO_BIN_EXE_artifacts");
const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
#[ignore = "needs Helm: cargo verify"]
fn a_release_has_the_command_the_charts_a_manifest_sboms_notices_and_checksums() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let options = ["--cli", PROGRAM, "--registry", "registry.example:5000/team/", "--tag", "123"];
    run(Command::new(PROGRAM).args(options).current_dir(&directory))?;

    let dist = directory.path().join("dist");
    let root = format!("decree-{VERSION}-linux-{}", std::env::consts::ARCH);
    let archive = format!("{root}.tar.gz");
    let crds = format!("decree-crds-{VERSION}.tgz");
    let chart = format!("decree-{VERSION}.tgz");
    let [notices, rust] = ["notices.txt", "notices-rust.html"].map(|name| format!("decree-{VERSION}-{name}"));
    let [cli, operator, sidecar] =
        ["cli", "operator", "sidecar"].map(|name| format!("decree-{name}-{VERSION}.cdx.json"));
    let files = [archive.as_str(), &crds, &chart, "install.yaml", &notices, &rust, &cli, &operator, &sidecar];
    assert_eq!(names(&dist)?, files.into_iter().chain(["SHA256SUMS"]).map(str::to_owned).collect());
    let checked =
        run(Command::new("sha256sum").args(["--check", "--strict", "SHA256SUMS"]).current_dir(&dist))?;
    assert_eq!(checked.lines().count(), files.len(), "{checked}");

    for packed in [&archive, &chart] {
        run(Command::new("tar").arg("-xzf").arg(dist.join(packed)).current_dir(&directory))?;
    }
    let unpacked = directory.path().join(root);
    check_command(&unpacked)?;
    assert!(fs::read_to_string(unpacked.join(rust))?.contains("Rust Standard Library"));
    let notices = fs::read_to_string(unpacked.join(notices))?;
    // The copyright holders of librdkafka, zlib, LZ4 and zstd.
    for holder in ["Magnus Edenhill", "Jean-loup Gailly", "Yann Collet", "Meta Platforms"] {
        assert!(notices.contains(holder), "no notice of {holder}");
    }
    check_sbom(&dist.join(cli), &notices, &["cargo/kube", "github/facebook/zstd"], "rdkafka")?;
    check_sbom(&dist.join(operator), &notices, &["github/confluentinc/librdkafka"], "openraft")?;
    check_sbom(&dist.join(sidecar), &notices, &["cargo/openraft", "github/madler/zlib"], "proptest")?;
    assert_eq!(names(&directory.path().join("decree/files"))?, names(&tools::path("charts/decree/files"))?);
    check_manifest(&tools::objects(&fs::read_to_string(dist.join("install.yaml"))?)?);
    check_chart(&dist.join(chart), &directory.path().join("decree"))
}

/// The package needs no values, and still documents them.
fn check_chart(package: &Path, unpacked: &Path) -> Result<()> {
    check_images(&tools::objects(&tools::helm()?.template(RELEASE, package, NAMESPACE, &[])?)?);
    let packaged = fs::read_to_string(unpacked.join("values.yaml"))?;
    for comment in tools::read("charts/decree/values.yaml")?.lines().filter(|line| line.contains('#')) {
        assert!(packaged.contains(comment), "the package lacks {comment}");
    }
    Ok(())
}

/// The graph must lead to exactly the listed components, and the notices must cover every crate.
fn check_sbom(path: &Path, notices: &str, present: &[&str], absent: &str) -> Result<()> {
    let sbom: Value = serde_json::from_slice(&fs::read(path)?)?;
    let listed: BTreeSet<_> =
        items(&sbom["components"]).map(|component| text(&component["bom-ref"])).collect();
    let used: BTreeSet<_> =
        items(&sbom["dependencies"]).flat_map(|node| items(&node["dependsOn"])).map(text).collect();
    assert_eq!(listed, used);
    for name in present {
        assert!(listed.iter().any(|url| url.starts_with(&format!("pkg:{name}@"))), "no {name} in {listed:?}");
    }
    assert!(!listed.iter().any(|url| url.contains(absent)), "{absent} is in {listed:?}");

    let with_text: BTreeSet<_> = notices.lines().filter_map(|line| Some(line.split_once(", ")?.0)).collect();
    for component in items(&sbom["components"]) {
        let version = text(&component["version"]);
        let license = text(&component["licenses"][0]["expression"]);
        assert!(version.starts_with(|first: char| first.is_ascii_digit()), "{component}");
        assert!(!license.is_empty() && !license.contains('/'), "{component}");
        if text(&component["purl"]).starts_with("pkg:cargo/") && license != "0BSD" {
            let title = format!("{} {version}", text(&component["name"]));
            assert!(with_text.contains(title.as_str()), "no license text for {title}");
        }
    }
    Ok(())
}

fn check_command(unpacked: &Path) -> Result<()> {
    assert!(fs::read(unpacked.join("decree"))? == fs::read(PROGRAM)?, "the binary differs");
    for link in ["kubectl-decree", "kubectl_complete-decree"] {
        assert_eq!(fs::read_link(unpacked.join(link))?, Path::new("decree"));
        assert!(run(Command::new(unpacked.join(link)).arg("--help"))?.contains("--cli"));
    }
    for document in ["LICENSE", "README.md"] {
        assert_eq!(fs::read_to_string(unpacked.join(document))?, tools::read(document)?);
    }
    Ok(())
}

/// One `kubectl apply` needs the namespace first, a namespace on each namespaced object, and no custom resources.
fn check_manifest(objects: &[Value]) {
    assert_eq!((text(&objects[0]["kind"]), text(&objects[0]["metadata"]["name"])), ("Namespace", NAMESPACE));
    let global = [
        "Namespace",
        "CustomResourceDefinition",
        "ClusterRole",
        "ClusterRoleBinding",
        "MutatingWebhookConfiguration",
    ];
    let namespaced =
        ["Deployment", "PodDisruptionBudget", "Role", "RoleBinding", "Secret", "Service", "ServiceAccount"];
    for object in objects {
        let kind = text(&object["kind"]);
        let metadata = &object["metadata"];
        assert!(global.contains(&kind) || namespaced.contains(&kind), "unexpected {kind}: {metadata}");
        assert_eq!(
            metadata["namespace"].as_str(),
            namespaced.contains(&kind).then_some(NAMESPACE),
            "{metadata}"
        );
    }
    let crds = of_kind(objects, "CustomResourceDefinition");
    let kinds: BTreeSet<_> = crds.iter().map(|crd| text(&crd["spec"]["names"]["kind"])).collect();
    assert_eq!(kinds, ["ConsensusGroup", "DecisionEngine"].into());
    check_images(objects);
}

fn check_images(objects: &[Value]) {
    let operator = &of_kind(objects, "Deployment")[0]["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(operator["image"], "registry.example:5000/team/operator:123");
    let sidecar = items(&operator["env"]).find(|variable| variable["name"] == "DECREE_SIDECAR_IMAGE");
    assert_eq!(
        sidecar.map(|variable| text(&variable["value"])),
        Some("registry.example:5000/team/sidecar:123")
    );
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn bad_input_is_explained_and_keeps_the_previous_artifacts() -> Result<()> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("install.yaml"), "previous")?;
    for (options, expected) in [
        (&["--cli", "missing"][..], "read missing: No such file"),
        (&["--cli", "install.yaml"], "install.yaml is not a Linux executable"),
        (&["--cli", PROGRAM, "--registry", "https://registry.example"], "without a scheme or tag"),
        (&["--cli", PROGRAM, "--registry", "registry.example/decree:1"], "without a scheme or tag"),
        (&["--cli", PROGRAM, "--tag", "1,replicas=9"], "a tag has only"),
    ] {
        let error = run(Command::new(PROGRAM).args(["--out", "."]).args(options).current_dir(&directory))
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    assert_eq!(names(directory.path())?, ["install.yaml".to_owned()].into());
    assert_eq!(fs::read_to_string(directory.path().join("install.yaml"))?, "previous");
    Ok(())
}

fn names(directory: &Path) -> Result<BTreeSet<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
