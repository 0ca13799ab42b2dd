//! The flags of the benchmarks that run `decree dev`, with their own binary as the application.

use std::path::PathBuf;

use anyhow::Result;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

use crate::builds::Build;

#[derive(Debug, clap::Args)]
pub struct DevArguments {
    /// Use this decree binary instead of building one
    #[arg(long)]
    decree: Option<PathBuf>,
    /// Run as the application, on this port
    #[arg(long, hide = true)]
    pub serve: Option<u16>,
    /// Passed by Cargo to every benchmark
    #[arg(long, hide = true)]
    bench: bool,
}

impl DevArguments {
    /// Checks the temporary directory, and returns the `decree` to measure.
    pub fn prepare(self) -> Result<PathBuf> {
        crate::rounds::ensure_on_disk(&std::env::temp_dir())?;
        if let Some(decree) = self.decree {
            return Ok(decree);
        }
        Ok(install::build_release(&TestCluster::named("bench")?, &["decree-cli"], &Progress::new())?
            .join("decree"))
    }
}

/// The flags of those that can also compare builds.
#[derive(Debug, clap::Args)]
pub struct DevBuildArguments {
    #[command(flatten)]
    pub dev: DevArguments,
    /// Also measure these decree binaries, in alternation. Give absolute paths
    #[arg(long, value_delimiter = ',')]
    beside: Vec<PathBuf>,
}

impl DevBuildArguments {
    /// Returns the build under test, followed by those of `--beside`.
    pub fn resolve(self) -> Result<Vec<Build>> {
        let mut builds = vec![Build { name: "Decree".into(), program: self.dev.prepare()? }];
        for program in self.beside {
            builds.push(Build { name: program.display().to_string(), program });
        }
        Ok(builds)
    }
}
