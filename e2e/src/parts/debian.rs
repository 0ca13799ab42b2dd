//! Debian packages needed by the test cluster and the build. Installs them as root, and otherwise lists them
//! in an error.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::cache::run_logged;
use super::progress::Progress;

/// Locking this directory does not affect apt and dpkg, which lock files in it.
const DATABASE: &str = "/var/lib/dpkg";

/// Needed to compile Decree and run `cargo test`.
pub(super) const BUILD: &[&str] = &[
    "gcc",
    "g++",
    "make",
    "libc6-dev",
    "pkg-config",
    "libssl-dev",
    "zlib1g-dev",
    "protobuf-compiler",
    "binutils",
];
/// Needed by local tests and cluster tests alike.
pub(super) const TESTS: &[&str] =
    &["procps", "libfaketime", "util-linux", "mount", "iproute2", "openssl", "redis-server", "jq", "sqlite3"];
/// Needed to test the alert rules with promtool, the Argo CD health checks and the manual's examples.
pub(super) const SHIPPING: &[&str] = &["prometheus", "lua5.1", "python3", "python3-pip", "curl"];
/// Needed for the network namespaces of any test cluster.
pub(super) const NETWORK: &[&str] = &["iproute2", "iptables", "kmod", "ca-certificates"];
/// Needed for Kubernetes nodes, and for the scripts that tests run beside them.
pub(super) const NODES: &[&str] = &["containerd", "runc", "containernetworking-plugins", "conntrack", "curl"];
/// Needed to build the Containerfiles on a stand-in base image.
pub(super) const IMAGES: &[&str] = &["podman", "runc", "debootstrap", "debian-archive-keyring"];
/// Needed to test the web page.
pub(super) const BROWSER: &[&str] = &["chromium", "fonts-inter", "fonts-liberation"];
/// Needed to compile the Java hook and the Java applications.
pub(super) const JDK: &[&str] = &["openjdk-17-jdk-headless", "maven"];
/// Needed for Kafka and Pulsar brokers and their clients.
pub(super) const KAFKA: &[&str] = &["openjdk-17-jre-headless", "maven", "python3", "python3-pip"];

pub(super) fn ensure(packages: &[&'static str], progress: &Progress) -> Result<()> {
    // Tests install packages in parallel, and a second apt-get would fail.
    let database = File::open(DATABASE).context("open dpkg's database (the test cluster requires Debian)")?;
    database.lock().context("wait for another installation of packages")?;
    let missing = missing(packages)?;
    if missing.is_empty() {
        return Ok(());
    }
    let names = missing.join(" ");
    if !rustix::process::geteuid().is_root() {
        bail!(
            "Debian packages are missing: run `apt-get install {names}`, or rerun this command as root to install them"
        );
    }
    progress.step(&format!("installing Debian packages: {names}"), None, || install(&missing))
}

/// Whether this machine has Debian's package manager.
pub(super) fn is_available() -> bool {
    Command::new("dpkg-query").arg("--version").output().is_ok()
}

fn missing(packages: &[&'static str]) -> Result<Vec<&'static str>> {
    let output = Command::new("dpkg-query")
        .args(["--show", "--showformat", "${db:Status-Status} ${Package}, ${Provides}\n"])
        .output()
        .context("start dpkg-query (the test cluster requires Debian)")?;
    let listing = String::from_utf8_lossy(&output.stdout).into_owned();
    let installed = provided(&listing);
    Ok(packages.iter().copied().filter(|package| !installed.contains(package)).collect())
}

/// Installed packages and the names that they provide. For example, Docker's containerd.io provides
/// containerd and runc.
fn provided(listing: &str) -> BTreeSet<&str> {
    let installed = listing.lines().filter_map(|line| line.strip_prefix("installed "));
    installed.flat_map(|names| names.split(", ")).filter_map(|name| name.split_whitespace().next()).collect()
}

/// Installs packages without removing any or starting their services, because the test cluster runs its own
/// containerd. The shell removes `policy-rc.d` on exit, even if the caller is interrupted. A leftover file
/// would stop apt from starting any service on this machine.
const INSTALL: &str = r#"
    policy=/usr/sbin/policy-rc.d
    ours='# Written by Decree to keep services from starting while it installs test packages.'
    if [ ! -e $policy ] || grep -qxF "$ours" $policy; then
        trap 'rm -f $policy' EXIT
        trap 'exit 130' INT TERM HUP
        printf '#!/bin/sh\n%s\nexit 101\n' "$ours" > $policy
        chmod 755 $policy
    fi
    apt-get update
    apt-get install --yes --no-remove --no-install-recommends "$@"
    # Only promtool is needed, so keep the server from starting at the next boot too.
    case " $* " in *" prometheus "*) update-rc.d prometheus disable ;; esac
"#;

fn install(packages: &[&str]) -> Result<()> {
    let log = std::env::temp_dir().join("decree-bed-apt.log");
    let mut shell = Command::new("sh");
    shell.args(["-ec", INSTALL, "apt"]).args(packages).env("DEBIAN_FRONTEND", "noninteractive");
    run_logged(&mut shell, &log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_an_installed_package_provides_counts_as_installed() {
        let listing =
            "installed containerd.io, containerd, runc (= 1.2)\nconfig-files maven, \ninstalled make, \n";
        assert_eq!(provided(listing), ["containerd.io", "containerd", "runc", "make"].into());
    }
}
