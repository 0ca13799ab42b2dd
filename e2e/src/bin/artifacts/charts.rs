//! Packages the Helm charts, and renders `install.yaml` from the packages.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::install::{self, NAMESPACE, RELEASE};
use decree_e2e::parts::helm::Helm;

const CRDS_CHART: &str = "decree-crds";
const OPERATOR_CHART: &str = "decree";
const MANIFEST: &str = "install.yaml";

/// The images that the packaged chart and `install.yaml` name.
#[derive(Debug, clap::Args)]
pub(crate) struct Images {
    /// The chart and install.yaml use the images REGISTRY/operator and REGISTRY/sidecar
    #[arg(long, default_value = "localhost/decree", value_parser = registry)]
    registry: String,
    /// Tag of those images [default: Decree's version]
    #[arg(long, value_parser = tag)]
    tag: Option<String>,
}

fn registry(text: &str) -> Result<String> {
    let text = text.trim_end_matches('/');
    let (host, path) = text.split_once('/').map_or((text, None), |(host, path)| (host, Some(path)));
    let is_valid =
        is_name(host, "._-:") && path.is_none_or(|path| path.split('/').all(|part| is_name(part, "._-")));
    ensure!(
        is_valid && !host.ends_with(':'),
        "expected a prefix such as registry.example.com/decree, without a scheme or tag"
    );
    Ok(text.to_owned())
}

fn tag(text: &str) -> Result<String> {
    ensure!(is_name(text, "._-"), "a tag has only letters, digits, dots, underscores and dashes");
    Ok(text.to_owned())
}

fn is_name(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Writes both packages and the manifest to `out`, and returns their names.
pub(crate) fn write(
    helm: &Helm,
    version: &str,
    images: &Images,
    checkout: &Path,
    out: &Path,
) -> Result<[String; 3]> {
    let charts = checkout.join("charts");
    helm.package(&charts.join(CRDS_CHART), version, out)?;
    let crds = format!("{CRDS_CHART}-{version}.tgz");

    let copy = tempfile::tempdir()?;
    let chart = copy.path().join(OPERATOR_CHART);
    install::check(Command::new("cp").arg("-R").arg(charts.join(OPERATOR_CHART)).arg(&chart), "cp")?;
    let values = chart.join("values.yaml");
    fs::write(&values, with_default_images(&fs::read_to_string(&values)?, images)?)?;
    helm.package(&chart, version, out)?;
    let operator = format!("{OPERATOR_CHART}-{version}.tgz");

    // kubectl applies the documents in order, so the namespace comes first.
    let manifest = [
        format!("# Decree {version}. To install or upgrade: kubectl apply --server-side -f {MANIFEST}\n"),
        format!("apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {NAMESPACE}\n"),
        helm.template(CRDS_CHART, &out.join(&crds), NAMESPACE, &[])?,
        helm.template(RELEASE, &out.join(&operator), NAMESPACE, &[])?,
    ];
    fs::write(out.join(MANIFEST), manifest.concat()).with_context(|| format!("write {MANIFEST}"))?;
    Ok([crds, operator, MANIFEST.to_owned()])
}

/// Fills in the chart's empty images. It edits the text, because `helm show values` must keep the comments.
fn with_default_images(values: &str, Images { registry, tag }: &Images) -> Result<String> {
    // An empty tag stands for the chart's version.
    let tag = tag.as_deref().unwrap_or_default();
    let mut values = values.to_owned();
    for (name, indent) in [("operator", "  "), ("sidecar", "    ")] {
        let repository = format!("{registry}/{name}");
        for (key, value) in [("repository", repository.as_str()), ("tag", tag)] {
            let empty = format!("\n{indent}{key}: \"\"\n");
            ensure!(values.matches(&empty).count() == 1, "values.yaml needs exactly one line {empty:?}");
            values = values.replace(&empty, &format!("\n{indent}{key}: \"{value}\"\n"));
        }
    }
    Ok(values)
}
