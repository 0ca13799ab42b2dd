//! `cargo artifacts`: builds the files of a release. It needs neither root nor a cluster.

mod archive;
mod bundled;
mod charts;
mod checksums;
mod dependencies;
mod notices;
mod sbom;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{TestCluster, install};

use archive::Binary;
use charts::Images;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Build the release artifacts: the decree command, both Helm charts, install.yaml, SBOMs, license notices and SHA256SUMS.
#[derive(Debug, Parser)]
#[command(name = "cargo artifacts")]
struct Arguments {
    /// Output directory. Files with the same names are replaced, and others are kept
    #[arg(long, value_name = "DIRECTORY", default_value = "dist")]
    out: PathBuf,
    /// Archive this decree binary instead of building one
    #[arg(long, value_name = "PATH")]
    cli: Option<PathBuf>,
    #[command(flatten)]
    images: Images,
}

fn main() -> ExitCode {
    match run(&Arguments::parse(), &Progress::new()) {
        Ok(files) => {
            for file in &files {
                println!("{}", file.display());
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the paths of the files that it wrote.
fn run(Arguments { out, cli, images }: &Arguments, progress: &Progress) -> Result<Vec<PathBuf>> {
    // Fail before the long build if Helm is missing or the directory cannot be created.
    let helm = Parts::locate()?.ensure_helm(progress)?;
    fs::create_dir_all(out).with_context(|| format!("create {}", out.display()))?;
    let binary = Binary::read(&cli.clone().map_or_else(|| build_cli(progress), Ok)?)?;

    // Write to a temporary directory first, so that a failure leaves the previous artifacts as they were.
    let staging = tempfile::tempdir_in(out).with_context(|| format!("write to {}", out.display()))?;
    let checkout = install::workspace();
    let programs = dependencies::read(&checkout)?;
    let notices =
        notices::write(&programs, &dependencies::rust_documents(&checkout)?, VERSION, staging.path())?;
    let mut names = vec![archive::write(&binary, VERSION, &checkout, &notices, staging.path())?];
    names.extend(notices);
    for program in &programs {
        names.push(sbom::write(program, staging.path())?);
    }
    names.extend(charts::write(&helm, VERSION, images, &checkout, staging.path())?);
    names.push(checksums::write(&names, staging.path())?);
    names.iter().map(|name| publish(staging.path(), name, out)).collect()
}

/// Builds the package alone. With the rest of the workspace, Cargo would enable Kafka support and link librdkafka.
fn build_cli(progress: &Progress) -> Result<PathBuf> {
    // The cluster only locates the build cache, and is never started.
    let cluster = TestCluster::named("artifacts")?;
    Ok(install::build_release(&cluster, &["decree-cli"], progress)?.join("decree"))
}

fn publish(staging: &Path, name: &str, out: &Path) -> Result<PathBuf> {
    let path = out.join(name);
    fs::rename(staging.join(name), &path).with_context(|| format!("write {}", path.display()))?;
    Ok(path)
}
