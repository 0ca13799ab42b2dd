//! An existing cluster used instead of a test cluster, accessed with the user's own kubectl and Helm.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Environment variables that pass the external cluster to child processes.
const KUBECONFIG: &str = "DECREE_KUBECONFIG";
const KAFKA: &str = "DECREE_KAFKA";
const IMAGES: &str = "DECREE_IMAGES";

/// Image prefix on a test cluster. These images are in no registry.
const LOCAL_IMAGES: &str = "decree.dev";

/// Command-line options for an external cluster. `--kubeconfig` and `--images` go together, and `--kafka` is
/// optional.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Use the cluster in this kubeconfig instead of a local test cluster
    #[arg(long, requires = "images")]
    kubeconfig: Option<PathBuf>,
    /// Kafka bootstrap servers, reachable from both that cluster's pods and this machine
    #[arg(long, requires = "kubeconfig", value_name = "HOST:PORT,…")]
    kafka: Option<String>,
    /// Registry prefix for PREFIX/operator:dev, PREFIX/sidecar:dev and the test application images
    #[arg(long, requires = "kubeconfig", value_name = "PREFIX")]
    images: Option<String>,
}

/// Connection details of an external cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalCluster {
    pub(crate) kubeconfig: PathBuf,
    pub(crate) kafka: Option<String>,
    pub(crate) images: String,
}

impl Options {
    /// The cluster that the options name.
    pub fn cluster(self) -> Option<ExternalCluster> {
        let Self { kubeconfig, kafka, images } = self;
        Some(ExternalCluster { kubeconfig: kubeconfig?, kafka, images: images? })
    }
}

impl ExternalCluster {
    /// Whether Kafka bootstrap servers were given.
    pub fn has_kafka(&self) -> bool {
        self.kafka.is_some()
    }

    /// The cluster that the environment names.
    pub(crate) fn of_environment() -> Result<Option<Self>> {
        let Some(kubeconfig) = std::env::var_os(KUBECONFIG) else { return Ok(None) };
        let variable =
            |name| std::env::var(name).with_context(|| format!("read {name}, as {KUBECONFIG} is set"));
        Ok(Some(Self {
            kubeconfig: kubeconfig.into(),
            kafka: std::env::var(KAFKA).ok(),
            images: variable(IMAGES)?,
        }))
    }

    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        let kubeconfig = path(&self.kubeconfig);
        let common =
            [(KUBECONFIG, kubeconfig.clone()), ("KUBECONFIG", kubeconfig), (IMAGES, self.images.clone())];
        common.into_iter().chain(self.kafka.clone().map(|kafka| (KAFKA, kafka))).collect()
    }
}

fn path(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

/// Full image reference for a short name, using the prefix from the environment.
pub fn image(name: &str) -> String {
    image_of(&std::env::var(IMAGES).unwrap_or_else(|_| LOCAL_IMAGES.to_owned()), name)
}

pub(crate) fn image_of(prefix: &str, name: &str) -> String {
    format!("{}/{name}:dev", prefix.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Arguments {
        #[command(flatten)]
        options: Options,
    }

    fn cluster(arguments: &[&str]) -> Result<Option<ExternalCluster>> {
        let all = ["demo"].iter().chain(arguments);
        Ok(Arguments::try_parse_from(all)?.options.cluster())
    }

    #[test]
    fn kubeconfig_and_images_are_required_together_and_kafka_is_optional() {
        let complete = ["--kubeconfig", "k", "--kafka", "a:1,b:2", "--images", "registry.example/decree"];
        assert_eq!(cluster(&[]).unwrap(), None);
        assert_eq!(cluster(&complete).unwrap().unwrap().kafka.as_deref(), Some("a:1,b:2"));
        let without = [&complete[..2], &complete[4..]].concat();
        assert!(!cluster(&without).unwrap().unwrap().has_kafka());
        for part in [&complete[..2], &complete[..4], &complete[2..], &complete[2..4], &complete[4..]] {
            cluster(part).unwrap_err();
        }
    }

    #[test]
    fn image_names_start_with_the_registry_prefix() {
        for prefix in ["registry.example:5000/decree", "registry.example:5000/decree/"] {
            assert_eq!(image_of(prefix, "operator"), "registry.example:5000/decree/operator:dev");
        }
    }
}
