//! The flags that select the sidecar builds to measure.

use std::path::PathBuf;

use anyhow::Result;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

#[derive(Debug, clap::Args)]
pub struct BuildArguments {
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Also measure these sidecars, in alternation. Each is a binary's absolute path, or `previous` to build the previous release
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
            let program = if name == "previous" {
                cluster.parts().ensure_previous_sidecar(progress)?
            } else {
                PathBuf::from(name)
            };
            builds.push(Build { name: name.clone(), program });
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
