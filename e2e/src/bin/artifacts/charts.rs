//! Packages the Helm charts, and renders `install.yaml` from the packages.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_e2e::install::{NAMESPACE, RELEASE};
use decree_e2e::parts::helm::Helm;

const CRDS_CHART: &str = "decree-crds";
const OPERATOR_CHART: &str = "decree";
const MANIFEST: &str = "install.yaml";

/// The images that `install.yaml` names.
#[derive(Debug, clap::Args)]
pub(crate) struct Images {
    /// install.yaml uses the images REGISTRY/operator and REGISTRY/sidecar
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
    let package = |chart: &str| {
        helm.package(&checkout.join("charts").join(chart), version, out)
            .map(|()| format!("{chart}-{version}.tgz"))
    };
    let crds = package(CRDS_CHART)?;
    let operator = package(OPERATOR_CHART)?;

    let registry = &images.registry;
    let tag = images.tag.as_deref().unwrap_or(version);
    let values = format!(
        "--set-string=image.repository={registry}/operator,image.tag={tag},\
         sidecar.image.repository={registry}/sidecar,sidecar.image.tag={tag}"
    );
    // kubectl applies the documents in order, so the namespace comes first.
    let manifest = [
        format!("# Decree {version}. To install or upgrade: kubectl apply --server-side -f {MANIFEST}\n"),
        format!("apiVersion: v1\nkind: Namespace\nmetadata:\n  name: {NAMESPACE}\n"),
        helm.template(CRDS_CHART, &out.join(&crds), NAMESPACE, &[])?,
        helm.template(RELEASE, &out.join(&operator), NAMESPACE, &[&values])?,
    ];
    fs::write(out.join(MANIFEST), manifest.concat()).with_context(|| format!("write {MANIFEST}"))?;
    Ok([crds, operator, MANIFEST.to_owned()])
}
