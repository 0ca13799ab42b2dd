//! Prebuilt programs from conda-forge. They install in seconds, where building Kubernetes with Go takes ten minutes.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::cache::{BuildContext, Recipe};
use super::nextest;

const MICROMAMBA: &str = "micromamba";

/// Programs that come from conda-forge packages of one pinned version.
#[derive(Debug)]
pub(super) struct CondaPart {
    name: &'static str,
    version: &'static str,
    packages: &'static [&'static str],
    programs: &'static [&'static str],
}

/// Stays below 1.35, whose kubelet refuses to start on hosts with cgroup v1.
pub(super) const KUBERNETES: CondaPart = CondaPart {
    name: "kubernetes-conda",
    version: "1.34.3",
    packages: &["kubernetes-client", "kubernetes-node", "kubernetes-server"],
    programs: &[
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
        "kubectl",
        "kubelet",
    ],
};

/// The newest on conda-forge. With it, the API server reads consistent lists from etcd, and does not stream lists.
pub(super) const ETCD: CondaPart =
    CondaPart { name: "etcd-conda", version: "3.4.16", packages: &["etcd"], programs: &["etcd"] };

pub(super) const COREDNS: CondaPart =
    CondaPart { name: "coredns-conda", version: "1.8.4", packages: &["coredns"], programs: &["coredns"] };

pub(super) const HELM: CondaPart =
    CondaPart { name: "helm-conda", version: "3.19.0", packages: &["kubernetes-helm"], programs: &["helm"] };

pub(super) const OPA: CondaPart =
    CondaPart { name: "opa-conda", version: "1.17.0", packages: &["opa"], programs: &["opa"] };

pub(super) const SEAWEEDFS: CondaPart =
    CondaPart { name: "seaweedfs-conda", version: "4.18", packages: &["seaweedfs"], programs: &["weed"] };

pub(super) const NEXTEST: CondaPart = CondaPart {
    name: "nextest-conda",
    version: nextest::VERSION,
    packages: &[nextest::PROGRAM],
    programs: &[nextest::PROGRAM],
};

pub(super) const MDBOOK: CondaPart =
    CondaPart { name: "mdbook-conda", version: "0.5.2", packages: &["mdbook"], programs: &["mdbook"] };

pub(super) const LYCHEE: CondaPart =
    CondaPart { name: "lychee-conda", version: "0.23.0", packages: &["lychee"], programs: &["lychee"] };

/// A language's runtime, which needs its whole conda environment.
#[derive(Debug)]
pub(super) struct CondaRuntime {
    name: &'static str,
    package: &'static str,
    version: &'static str,
}

// `README.md` and `sidecar/hooks/README.md` name these versions.
pub(super) const NEWEST_PYTHON: CondaRuntime =
    CondaRuntime { name: "newest-python", package: "python", version: "3.15.1" };

pub(super) const NEWEST_NODE: CondaRuntime =
    CondaRuntime { name: "newest-node", package: "nodejs", version: "26.10.0" };

pub(super) const NEWEST_JDK: CondaRuntime =
    CondaRuntime { name: "newest-jdk", package: "openjdk", version: "25.0.2" };

/// Whether `micromamba` is in one of the directories of `path`, a value of `PATH`.
pub(super) fn is_available(path: &OsStr) -> bool {
    std::env::split_paths(path).any(|directory| {
        fs::metadata(directory.join(MICROMAMBA))
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    })
}

impl CondaPart {
    pub(super) fn recipe(&self) -> Recipe {
        let flags = self.specs().chain(self.programs.iter().map(|&program| program.to_owned())).collect();
        Recipe { name: self.name, version: self.version, files: Vec::new(), flags }
    }

    fn specs(&self) -> impl Iterator<Item = String> {
        self.packages.iter().map(|package| format!("{package}=={}", self.version))
    }

    /// Installs the packages into a temporary environment and keeps only the programs.
    pub(super) fn install(&self, context: &BuildContext<'_>) -> Result<()> {
        let environment = context.source.join("environment");
        let mut create = Command::new(MICROMAMBA);
        // The programs link against glibc and libgcc at most, so the packages' unpinned dependencies are not needed.
        create.args(["create", "--yes", "--no-deps", "--override-channels", "--channel", "conda-forge"]);
        context.run(create.arg("--prefix").arg(&environment).args(self.specs())).with_context(|| {
            format!("install {}; to build it from source instead, remove {MICROMAMBA} from PATH", self.name)
        })?;
        self.programs.iter().try_for_each(|program| {
            fs::copy(environment.join("bin").join(program), context.output.join(program))
                .map(drop)
                .with_context(|| format!("copy {program} out of its conda package"))
        })
    }
}

impl CondaRuntime {
    pub(super) fn recipe(&self) -> Recipe {
        Recipe { name: self.name, version: self.version, files: Vec::new(), flags: Vec::new() }
    }

    /// Installs the environment. Its files contain absolute paths, so this needs the part's final `directory`.
    pub(super) fn install(&self, context: &BuildContext<'_>, directory: &Path) -> Result<()> {
        let environment = context.source.join("environment");
        let mut create = Command::new(MICROMAMBA);
        create.args(["create", "--yes", "--no-pyc", "--override-channels", "--channel", "conda-forge"]);
        create.arg("--prefix").arg(&environment).arg("--relocate-prefix").arg(directory);
        context
            .run(create.arg(format!("{}=={}", self.package, self.version)))
            .with_context(|| format!("install {} (requires {MICROMAMBA} on PATH)", self.package))?;
        fs::rename(environment, context.output).context("move the environment into the part")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn micromamba_is_available_only_as_an_executable_on_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let path = std::env::join_paths([directory.path().join("missing"), directory.path().into()]).unwrap();
        assert!(!is_available(&path));
        let program = directory.path().join(MICROMAMBA);
        fs::write(&program, "").unwrap();
        assert!(!is_available(&path));
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(is_available(&path));
    }
}
