//! Builds container images and loads them onto the nodes without a registry.

mod archive;
mod containerfile;
pub(crate) mod java;
mod libraries;
pub mod podman;
mod python;
mod root;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use decree_wire::hook::JAVA_JAR;
use sha2::{Digest, Sha256};

use crate::cluster::node;
use crate::cluster::{NODES, TestCluster, node_name};
use containerfile::Containerfile;
use python::Python;
use root::RootFiles;

/// The user that images of binaries run as.
pub const USER: &str = "65532:65532";

/// An in-memory image: its files and runtime configuration.
#[derive(Debug)]
pub struct Image {
    name: String,
    files: RootFiles,
    entrypoint: Vec<String>,
    command: Vec<String>,
    user: String,
    environment: Vec<String>,
}

impl Image {
    /// Builds an image with one binary and its shared libraries. The binary is at `/<file name>` and is the
    /// entry point. `name` has the form `name:tag`.
    pub fn of_binary(name: &str, binary: &Path) -> Result<Self> {
        let file = binary
            .file_name()
            .context("find the file name of the image's binary")?
            .to_string_lossy()
            .into_owned();
        let files = RootFiles::of_program(binary).with_context(|| format!("assemble image {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            files,
            entrypoint: vec![format!("/{file}")],
            command: Vec::new(),
            user: USER.to_owned(),
            environment: Vec::new(),
        })
    }

    /// Builds an image of the installed Python, which is the entry point. `packages` is on its `PYTHONPATH`.
    pub fn of_python(name: &str, packages: &Path) -> Result<Self> {
        let Python { interpreter, home, files } = Python::with_packages(packages)?;
        let mut image = Self::of_binary(name, &interpreter)?;
        image.add_host_files(files)?;
        Ok(image
            .with_environment("PYTHONHOME", &home)
            .with_environment("PYTHONPATH", &packages.to_string_lossy()))
    }

    /// Builds an image of a Java runtime that has only `modules`, and no compiler. `java` is the entry point.
    pub fn of_java_runtime(name: &str, modules: &[&str]) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let home = directory.path().join("jre");
        let files = java::link_runtime(&home, modules)?;
        let launcher = home.join("bin/java");
        let mut image = Self::of_binary(name, &launcher)?;
        image.add_host_files(files)?;
        // The launcher finds the runtime relative to its own path.
        image.entrypoint = vec![launcher.display().to_string()];
        Ok(image)
    }

    fn add_host_files(&mut self, files: impl IntoIterator<Item = PathBuf>) -> Result<()> {
        for file in files {
            let content = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
            self.files.add(&file.to_string_lossy(), 0o755, content);
        }
        Ok(())
    }

    /// Adds the Java hook's jar, as the sidecar's `containerfile` does.
    pub(crate) fn with_java_hook(self, containerfile: &Path, sidecar: &Path) -> Result<Self> {
        let step = format!("RUN /built/decree-sidecar java-hook /root-of-image/{JAVA_JAR}\n");
        ensure!(fs::read_to_string(containerfile)?.contains(&step), "the build stage has no line {step:?}");
        Ok(self.with_file(JAVA_JAR, java::hook_jar(sidecar)?))
    }

    /// Builds the image that a Containerfile describes, from a locally built binary.
    pub fn of_containerfile(name: &str, containerfile: &Path, binary: &Path) -> Result<Self> {
        let Containerfile { user, entrypoint } = Containerfile::read(containerfile)?;
        let image = Self::of_binary(name, binary)?;
        ensure!(image.entrypoint == entrypoint, "{} starts {entrypoint:?}", containerfile.display());
        Ok(Self { user, ..image })
    }

    /// Adds a file. `path` has no leading slash.
    pub fn with_file(mut self, path: &str, content: impl Into<Vec<u8>>) -> Self {
        self.files.add(path, 0o644, content.into());
        self
    }

    /// Adds the files below `directory` at `path`, which has no leading slash. Symbolic links are left out.
    pub fn with_directory(mut self, path: &str, directory: &Path) -> Result<Self> {
        for entry in fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))? {
            let entry = entry?;
            let path = format!("{path}/{}", entry.file_name().display());
            let kind = entry.file_type()?;
            if kind.is_dir() {
                self = self.with_directory(&path, &entry.path())?;
            } else if kind.is_file() {
                self = self.with_file(&path, fs::read(entry.path())?);
            }
        }
        Ok(self)
    }

    /// Sets the default arguments, which a pod may override.
    pub fn with_command(mut self, command: &[&str]) -> Self {
        self.command = command.iter().map(|part| (*part).to_owned()).collect();
        self
    }

    pub fn with_environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push(format!("{name}={value}"));
        self
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Hash of the image's files and configuration.
    pub fn digest(&self) -> String {
        let mut hash = Sha256::new();
        self.files.hash_into(&mut hash);
        hash.update(self.config("").to_string());
        hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn config(&self, layer: &str) -> serde_json::Value {
        serde_json::json!({
            "architecture": archive::architecture(),
            "os": "linux",
            "config": {
                "Entrypoint": self.entrypoint,
                "Cmd": self.command,
                "User": self.user,
                "Env": self.environment,
                "WorkingDir": "/",
            },
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{layer}")]},
        })
    }
}

/// Loads an image onto all nodes that do not have this exact version.
pub fn load(cluster: &TestCluster, image: &Image) -> Result<()> {
    let nodes: Vec<usize> = (1..=NODES).collect();
    load_on(cluster, image, &nodes)
}

/// Like [`load`], for the given nodes.
pub(crate) fn load_on(cluster: &TestCluster, image: &Image, nodes: &[usize]) -> Result<()> {
    let digest = image.digest();
    let marker = |node: usize| {
        cluster.dir().join(node_name(node)).join("images").join(image.name.replace(['/', ':'], "_"))
    };
    let missing = |node: &usize| fs::read_to_string(marker(*node)).ok().as_deref() != Some(digest.as_str());
    let nodes: Vec<usize> = nodes.iter().copied().filter(missing).collect();
    if nodes.is_empty() {
        return Ok(());
    }

    let archive = tempfile::Builder::new().prefix("image-").suffix(".tar").tempfile_in(cluster.dir())?;
    archive::write(archive.as_file(), &image.name, &image.files, |layer| image.config(layer))
        .with_context(|| format!("assemble image {}", image.name))?;
    std::thread::scope(|scope| {
        let imports: Vec<_> = nodes
            .iter()
            .map(|node| {
                scope.spawn(|| {
                    import(cluster, *node, archive.path())?;
                    let marker = marker(*node);
                    fs::create_dir_all(marker.parent().unwrap_or(&marker))?;
                    fs::write(&marker, &digest).with_context(|| format!("write {}", marker.display()))
                })
            })
            .collect();
        imports.into_iter().try_for_each(|import| {
            import.join().map_err(|_| anyhow!("a thread that imports an image panicked"))?
        })
    })
    .with_context(|| format!("load image {} onto the nodes", image.name))
}

fn import(cluster: &TestCluster, node: usize, archive: &Path) -> Result<()> {
    node::runtime_client(cluster, node)
        .args(["images", "import", &archive.display().to_string()])
        .run(cluster)
}
