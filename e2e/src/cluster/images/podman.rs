//! Decree's two images as users get them: compiled by Podman from the Containerfiles, with the tutorial's commands.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cluster::{NODES, TestCluster};

/// The tutorial's `$REGISTRY`. It differs from the other test images', so a node cannot run one of those instead.
pub const REGISTRY: &str = "localhost/podman";
/// The tutorial's `$TAG`.
pub const TAG: &str = "dev";
/// The images' names in the registry.
pub const NAMES: [&str; 2] = ["operator", "sidecar"];

/// The command that builds both images, when run in the root of a checkout.
pub(crate) fn build_command(cluster: &TestCluster) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("e2e/src/cluster/images/tutorial.sh").arg(directory(cluster));
    shell.env("REGISTRY", REGISTRY).env("TAG", TAG);
    shell
}

/// The archive of a built image, in the format of `podman save`.
pub fn archive(cluster: &TestCluster, name: &str) -> Result<PathBuf> {
    let archive = directory(cluster).join(format!("{name}.tar"));
    ensure!(archive.exists(), "{} is missing; `cargo verify` builds it for this test", archive.display());
    Ok(archive)
}

/// Loads both images onto all nodes.
pub fn load(cluster: &TestCluster) -> Result<()> {
    for name in NAMES {
        let archive = archive(cluster, name)?;
        for node in 1..=NODES {
            super::import(cluster, node, &archive)?;
        }
    }
    Ok(())
}

fn directory(cluster: &TestCluster) -> PathBuf {
    cluster.parts().cache().join("images")
}
