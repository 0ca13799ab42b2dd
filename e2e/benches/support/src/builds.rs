//! The flags that select the sidecar builds to measure.

use std::path::PathBuf;

use anyhow::Result;
use decree_e2e::parts::Release;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};
use decree_wire::settings::CONCURRENCY_LEVEL;

#[derive(Debug, clap::Args)]
pub struct BuildArguments {
    /// Use this sidecar binary instead of building one
    #[arg(long)]
    sidecar: Option<PathBuf>,
    /// Also measure these sidecars, in alternation. Each is a binary's absolute path, or a release to build: 768797b, b4f0fd5, 04099b7a, 0106faee or 68199348
    #[arg(long, value_delimiter = ',')]
    beside: Vec<String>,
}

/// A sidecar or `decree` binary, and its name in the results.
#[derive(Clone, Debug)]
pub struct Build {
    pub name: String,
    pub program: PathBuf,
    /// Whether it is one of the releases that `--beside` builds.
    pub is_release: bool,
}

impl Build {
    /// Whether it supports keys, as all but the first releases do.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        !self.is_release
            || Release::of_commit(&self.name).is_ok_and(|release| release.level >= CONCURRENCY_LEVEL)
    }
}

impl BuildArguments {
    /// Compiles what is missing. Returns the build under test, followed by those of `--beside`.
    pub fn resolve(&self, cluster: &TestCluster, progress: &Progress) -> Result<Vec<Build>> {
        let sidecar = sidecar_or_build(self.sidecar.clone(), cluster, progress)?;
        let mut builds = vec![Build { name: "Decree".into(), program: sidecar, is_release: false }];
        for name in &self.beside {
            let is_release = !name.contains('/');
            let program = if is_release {
                cluster.parts().ensure_released_sidecar(name, progress)?
            } else {
                PathBuf::from(name)
            };
            builds.push(Build { name: name.clone(), program, is_release });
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
