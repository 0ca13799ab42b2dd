//! The flags that select the sidecar builds to measure.

use std::path::PathBuf;

use anyhow::Result;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

/// The name of the previous release's build.
pub const PREVIOUS: &str = "previous";

#[derive(Debug, clap::Args)]
pub struct BuildArguments {
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Also measure these sidecars, in alternation. Each is a binary's absolute path, `previous` to build the previous release,
    /// or `previous=PATH` for a binary of that release
    #[arg(long, value_delimiter = ',')]
    beside: Vec<String>,
}

/// A sidecar or `decree` binary, and its name in the results.
#[derive(Clone, Debug)]
pub struct Build {
    pub name: String,
    pub program: PathBuf,
}

impl BuildArguments {
    /// Compiles what is missing. Returns the build under test, followed by those of `--beside`.
    pub fn resolve(&self, cluster: &TestCluster, progress: &Progress) -> Result<Vec<Build>> {
        let sidecar = sidecar_or_build(self.sidecar.clone(), cluster, progress)?;
        let mut builds = vec![Build { name: "Decree".into(), program: sidecar }];
        for name in &self.beside {
            let (name, program) = match name.split_once('=') {
                Some((PREVIOUS, path)) => (PREVIOUS, PathBuf::from(path)),
                _ if name == PREVIOUS => (PREVIOUS, cluster.parts().ensure_previous_sidecar(progress)?),
                _ => (name.as_str(), PathBuf::from(name)),
            };
            builds.push(Build { name: name.to_owned(), program });
        }
        Ok(builds)
    }
}

/// Returns the `given` sidecar, or else compiles this checkout's.
pub fn sidecar_or_build(
    given: Option<PathBuf>,
    cluster: &TestCluster,
    progress: &Progress,
) -> Result<PathBuf> {
    match given {
        Some(sidecar) => Ok(sidecar),
        None => Ok(install::build_release(cluster, &["decree-sidecar"], progress)?.join("decree-sidecar")),
    }
}
