//! Parts: the third-party programs of a test cluster, built or downloaded once into a cache outside the work
//! tree.

mod cache;
mod cargo;
mod conda;
mod debian;
mod go;
pub mod helm;
mod maven;
mod nextest;
mod node;
mod pause;
pub mod progress;
mod pulsar;
mod python;
mod release;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use decree_start::machine::can_install_packages;

use cache::Recipe;
use conda::{CondaPart, CondaRuntime};
use go::GoPart;
use helm::Helm;
use progress::Progress;
pub use release::Release;

/// Where a Go program comes from.
#[derive(Debug, Clone, Copy)]
enum Source {
    Prebuilt(&'static CondaPart),
    Go(&'static GoPart),
}

impl Source {
    /// The prebuilt part if micromamba is available, otherwise the one built with Go.
    ///
    /// A prebuilt part that is already cached is used either way, so a shell with another `PATH` finds the programs
    /// that a running test cluster was started with.
    fn choose(cache: &Path, micromamba: bool, prebuilt: &'static CondaPart, source: &'static GoPart) -> Self {
        let cached = directory(cache, &prebuilt.recipe()).exists();
        if micromamba || cached { Self::Prebuilt(prebuilt) } else { Self::Go(source) }
    }

    fn recipe(self) -> Recipe {
        match self {
            Self::Prebuilt(part) => part.recipe(),
            Self::Go(part) => part.recipe(),
        }
    }

    fn ensure(self, cache: &Path, progress: &Progress) -> Result<()> {
        cache::ensure(cache, &self.recipe(), progress, |context| match self {
            Self::Prebuilt(part) => part.install(context),
            Self::Go(part) => part.build(context),
        })
    }
}

fn directory(cache: &Path, recipe: &Recipe) -> PathBuf {
    cache.join("parts").join(recipe.directory())
}

/// The cache directory of each part, whether or not it has been built.
#[derive(Debug, Clone)]
pub struct Parts {
    cache: PathBuf,
    sources: [Source; 3],
    etcd_and_coredns: [Source; 2],
    s3_server: Source,
    pub kubernetes: PathBuf,
    /// The baseline of the Raft benchmark, which is always built with Go.
    pub etcd: PathBuf,
    /// The etcd behind the API server.
    pub(crate) cluster_etcd: PathBuf,
    pub helm: PathBuf,
    pub coredns: PathBuf,
    pub opa: PathBuf,
    pub kafka: PathBuf,
    pub pulsar: PathBuf,
    pub pause: PathBuf,
    pub kafka_python: PathBuf,
    /// gunicorn, ruff and mypy, as a directory for `PYTHONPATH`.
    pub python_tools: PathBuf,
    pub jaeger: PathBuf,
    pub seaweedfs: PathBuf,
}

impl Parts {
    /// Computes the paths of the pinned versions without building anything.
    pub fn locate() -> Result<Self> {
        let micromamba = conda::is_available(&std::env::var_os("PATH").unwrap_or_default());
        Ok(Self::in_cache(decree_start::cache()?, micromamba))
    }

    fn in_cache(cache: PathBuf, micromamba: bool) -> Self {
        let at = |recipe: &Recipe| directory(&cache, recipe);
        let [sources @ .., s3_server] = [
            (&conda::KUBERNETES, &go::KUBERNETES),
            (&conda::HELM, &go::HELM),
            (&conda::OPA, &go::OPA),
            (&conda::SEAWEEDFS, &go::SEAWEEDFS),
        ]
        .map(|(prebuilt, source)| Source::choose(&cache, micromamba, prebuilt, source));
        // These two packages are old, and tested only on x86-64.
        let installable = micromamba && cfg!(target_arch = "x86_64");
        let etcd_and_coredns = [(&conda::ETCD, &go::ETCD), (&conda::COREDNS, &go::COREDNS)]
            .map(|(prebuilt, source)| Source::choose(&cache, installable, prebuilt, source));
        let [cluster_etcd, coredns] = etcd_and_coredns.map(|source| at(&source.recipe()));
        let [kubernetes, helm, opa] = sources.map(|source| at(&source.recipe()));
        Self {
            kubernetes,
            etcd: at(&go::ETCD.recipe()),
            cluster_etcd,
            helm,
            coredns,
            opa,
            kafka: at(&maven::kafka_recipe()),
            pulsar: at(&pulsar::recipe()),
            pause: at(&pause::recipe()),
            kafka_python: at(&python::recipe()),
            python_tools: at(&python::tools_recipe()),
            jaeger: at(&go::JAEGER.recipe()),
            seaweedfs: at(&s3_server.recipe()),
            sources,
            etcd_and_coredns,
            s3_server,
            cache,
        }
    }

    /// The root directory of the cache.
    pub fn cache(&self) -> &Path {
        &self.cache
    }

    /// The variable that keeps mypy's cache for `project` across runs. Without it, most of the time goes to the libraries.
    pub fn mypy_cache(&self, project: &str) -> [(&'static str, PathBuf); 1] {
        [("MYPY_CACHE_DIR", self.cache.join("mypy").join(project))]
    }

    /// The Open Policy Agent's binary: the application that the demo replicates unmodified.
    pub fn opa_binary(&self) -> PathBuf {
        self.opa.join("opa")
    }

    /// Only Kafka and its tools, which is the only part that an external cluster needs.
    pub fn ensure_kafka_tools(&self, progress: &Progress) -> Result<()> {
        cache::ensure(&self.cache, &maven::kafka_recipe(), progress, maven::build)
    }

    /// Only Pulsar, with Java and Maven. It is not part of [`Self::ensure`], because few tests need it.
    pub fn ensure_pulsar(&self, progress: &Progress) -> Result<()> {
        debian::ensure(debian::KAFKA, progress)?;
        cache::ensure(&self.cache, &pulsar::recipe(), progress, pulsar::build)
    }

    /// Only the Python Kafka client.
    pub fn ensure_kafka_python(&self, progress: &Progress) -> Result<()> {
        cache::ensure(&self.cache, &python::recipe(), progress, python::build)
    }

    /// Only gunicorn, ruff and mypy.
    pub fn ensure_python_tools(&self, progress: &Progress) -> Result<()> {
        cache::ensure(&self.cache, &python::tools_recipe(), progress, python::build_tools)
    }

    /// Only Django. Returns a directory for `PYTHONPATH`.
    pub fn ensure_django(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::django_recipe(), progress, python::build_django)
    }

    /// Only the packages of the payments example. Returns a directory for `PYTHONPATH`.
    pub fn ensure_payments(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::payments_recipe(), progress, python::build_packages)
    }

    /// Only the packages of the refunds example. Returns a directory for `PYTHONPATH`.
    pub fn ensure_refunds(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::refunds_recipe(), progress, python::build_packages)
    }

    /// Only what the triage example downloads. Returns a directory with `packages` and the model `minilm`.
    pub fn ensure_triage(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::triage_recipe(), progress, python::build_triage)
    }

    /// Only the tools and libraries that check the Python hook. Returns the interpreter that has them.
    pub fn ensure_python_hook_tools(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self
            .ensure_part(&python::hook_tools_recipe(), progress, python::build_environment)?
            .join("bin/python"))
    }

    /// Like [`Self::ensure_python_hook_tools`], on the newest Python of conda-forge.
    pub fn ensure_newest_python_hook_tools(&self, progress: &Progress) -> Result<PathBuf> {
        let interpreter = self.ensure_runtime(&conda::NEWEST_PYTHON, progress)?.join("bin/python");
        let environment = self.ensure_part(&python::newest_hook_tools_recipe(), progress, |context| {
            python::build_environment_of(context, &interpreter)
        })?;
        Ok(environment.join("bin/python"))
    }

    /// Only the newest Node.js of conda-forge. Returns the directory with `node` and `npm`.
    pub fn ensure_newest_node(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_runtime(&conda::NEWEST_NODE, progress)?.join("bin"))
    }

    /// Only the newest JDK of conda-forge. Returns its `JAVA_HOME`.
    pub fn ensure_newest_jdk(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_runtime(&conda::NEWEST_JDK, progress)?.join("lib/jvm"))
    }

    fn ensure_runtime(&self, runtime: &CondaRuntime, progress: &Progress) -> Result<PathBuf> {
        let recipe = runtime.recipe();
        let directory = directory(&self.cache, &recipe);
        self.ensure_part(&recipe, progress, |context| runtime.install(context, &directory))
    }

    /// Only the Python agent frameworks of the manual's recipes. Returns their virtual environment.
    pub fn ensure_python_frameworks(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::frameworks_recipe(), progress, python::build_environment)
    }

    /// Only Chroma, LanceDB and FAISS. Returns their virtual environment.
    pub fn ensure_python_stores(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_part(&python::stores_recipe(), progress, python::build_environment)
    }

    /// Only the npm packages of the manual's recipes. Returns their `node_modules`.
    pub fn ensure_node_frameworks(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::frameworks_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only a JDK and Maven. Where they cannot be installed, they are prerequisites.
    pub fn ensure_jdk(progress: &Progress) -> Result<()> {
        if can_install_packages() { debian::ensure(debian::JDK, progress) } else { Ok(()) }
    }

    /// Only the Java libraries of the manual's recipes, with a JDK and Maven. Returns the directory of their jars.
    pub fn ensure_java_frameworks(&self, progress: &Progress) -> Result<PathBuf> {
        Self::ensure_jdk(progress)?;
        self.ensure_part(&maven::frameworks_recipe(), progress, maven::build)
    }

    /// Only the Quarkus service, with a JDK and Maven. Returns the jar that starts it.
    pub fn ensure_quarkus(&self, progress: &Progress) -> Result<PathBuf> {
        Self::ensure_jdk(progress)?;
        let part = self.ensure_part(&maven::quarkus_recipe(), progress, maven::build_quarkus)?;
        Ok(part.join("quarkus-app/quarkus-run.jar"))
    }

    /// Only pouchdb-server. Returns its `node_modules`.
    pub fn ensure_pouchdb(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::pouchdb_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only the TypeScript SDK of the Model Context Protocol. Returns its `node_modules`.
    pub fn ensure_mcp_sdk(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::mcp_sdk_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only Next.js and React. Returns their `node_modules`.
    pub fn ensure_next_js(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::next_js_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only Azurite, the emulator of Azure Blob Storage. Returns its `node_modules`.
    pub fn ensure_azurite(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::azurite_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only the tools and libraries that check the Node hook. Returns their `node_modules`.
    pub fn ensure_node_hook_tools(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::hook_tools_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only Playwright and the tools that check the web page's script. Returns their `node_modules`.
    pub fn ensure_browser_tools(&self, progress: &Progress) -> Result<PathBuf> {
        Ok(self.ensure_part(&node::browser_tools_recipe(), progress, node::build)?.join("node_modules"))
    }

    /// Only Chromium. Without Debian's package manager, it is a prerequisite.
    pub fn ensure_chromium(progress: &Progress) -> Result<()> {
        if debian::is_available() { debian::ensure(debian::BROWSER, progress) } else { Ok(()) }
    }

    /// Only Podman and debootstrap.
    pub(crate) fn ensure_image_tools(progress: &Progress) -> Result<()> {
        debian::ensure(debian::IMAGES, progress)
    }

    /// The installed Node.js. It is a prerequisite, like Go, because Debian's is too old.
    pub fn node() -> Result<PathBuf> {
        node::program()
    }

    fn ensure_part(
        &self,
        recipe: &Recipe,
        progress: &Progress,
        build: impl FnOnce(&cache::BuildContext<'_>) -> Result<()>,
    ) -> Result<PathBuf> {
        cache::ensure(&self.cache, recipe, progress, build).map(|()| directory(&self.cache, recipe))
    }

    /// Only the API server and the controller manager of the newest Kubernetes. Few tests need them.
    pub(crate) fn ensure_newest_kubernetes(&self, progress: &Progress) -> Result<()> {
        Source::Go(&go::NEWEST_KUBERNETES).ensure(&self.cache, progress)
    }

    /// The directory that [`Self::ensure_newest_kubernetes`] fills.
    pub(crate) fn newest_kubernetes(&self) -> PathBuf {
        directory(&self.cache, &go::NEWEST_KUBERNETES.recipe())
    }

    /// Only the NetworkPolicy enforcer. It is not part of [`Self::ensure`], because few tests need it.
    pub fn ensure_enforcer(&self, progress: &Progress) -> Result<()> {
        cache::ensure(&self.cache, &go::enforcer_recipe(), progress, |context| go::ENFORCER.build(context))
    }

    /// The program that [`Self::ensure_enforcer`] builds.
    pub(crate) fn enforcer(&self) -> PathBuf {
        directory(&self.cache, &go::enforcer_recipe()).join("enforcer")
    }

    /// Only Jaeger. It is not part of [`Self::ensure`], because few tests need it.
    pub fn ensure_jaeger(&self, progress: &Progress) -> Result<()> {
        Source::Go(&go::JAEGER).ensure(&self.cache, progress)
    }

    /// Only the Open Policy Agent.
    pub fn ensure_opa(&self, progress: &Progress) -> Result<()> {
        let [_, _, opa] = self.sources;
        opa.ensure(&self.cache, progress)
    }

    /// Only Helm, for work that needs no cluster. Prefers the cached one, then one on `PATH`. Root is not required.
    pub fn ensure_helm(&self, progress: &Progress) -> Result<Helm> {
        if !self.helm.exists()
            && let Some(installed) = Helm::on_path()
        {
            return Ok(installed);
        }
        let [_, helm, _] = self.sources;
        helm.ensure(&self.cache, progress)
            .context("get Helm; install it, or put micromamba or Go on PATH")?;
        Ok(Helm::at(self.helm.join("helm")))
    }

    /// Only cargo-nextest. Prefers conda-forge's, then one on `PATH`, and otherwise compiles it. Returns the program.
    pub fn ensure_nextest(&self, progress: &Progress) -> Result<PathBuf> {
        let prebuilt = conda::NEXTEST.recipe();
        let part = if self.can_use_prebuilt(&prebuilt) {
            self.ensure_part(&prebuilt, progress, |context| conda::NEXTEST.install(context))?
        } else if nextest::is_on_path() {
            return Ok(nextest::PROGRAM.into());
        } else {
            self.ensure_part(&nextest::recipe(), progress, nextest::build)?
        };
        Ok(part.join(nextest::PROGRAM))
    }

    /// Only mdBook, which builds the manual. Returns the program.
    pub fn ensure_mdbook(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_rust_program("mdbook", &conda::MDBOOK, progress)
    }

    /// Only lychee, which checks the manual's links. Returns the program.
    pub fn ensure_lychee(&self, progress: &Progress) -> Result<PathBuf> {
        self.ensure_rust_program("lychee", &conda::LYCHEE, progress)
    }

    /// Prefers conda-forge's package, and otherwise compiles the same version of the crate `name`.
    fn ensure_rust_program(
        &self,
        name: &'static str,
        package: &CondaPart,
        progress: &Progress,
    ) -> Result<PathBuf> {
        let prebuilt = package.recipe();
        let part = if self.can_use_prebuilt(&prebuilt) {
            self.ensure_part(&prebuilt, progress, |context| package.install(context))?
        } else {
            let flags = vec!["--locked".to_owned(), "--debug".to_owned()];
            let compiled = Recipe { name, version: prebuilt.version, files: Vec::new(), flags };
            self.ensure_part(&compiled, progress, |context| cargo::install(context, &compiled))?
        };
        Ok(part.join(name))
    }

    /// Whether a Rust program's package from conda-forge is cached or can be installed.
    fn can_use_prebuilt(&self, prebuilt: &Recipe) -> bool {
        let micromamba = conda::is_available(&std::env::var_os("PATH").unwrap_or_default());
        // These packages are tested only on x86-64.
        let installable = micromamba && cfg!(target_arch = "x86_64");
        installable || directory(&self.cache, prebuilt).exists()
    }

    /// Only SeaweedFS, the S3 server. It is not part of [`Self::ensure`], because few tests need it.
    pub fn ensure_seaweedfs(&self, progress: &Progress) -> Result<()> {
        self.s3_server.ensure(&self.cache, progress)
    }

    /// Only a release's programs and charts. `compiled` is Cargo's target directory.
    pub fn ensure_released(&self, release: Release, compiled: &Path, progress: &Progress) -> Result<()> {
        let build = |context: &cache::BuildContext<'_>| release::build(context, release, compiled);
        cache::ensure(&self.cache, &release::recipe(release), progress, build)
    }

    /// The directory that [`Self::ensure_released`] fills.
    pub fn released(&self, release: Release) -> PathBuf {
        directory(&self.cache, &release::recipe(release))
    }

    /// Only the sidecar of the previous release, with the profile of released images. Returns its binary.
    pub fn ensure_previous_sidecar(&self, progress: &Progress) -> Result<PathBuf> {
        let commit = Release::PREVIOUS.commit;
        let target = self.cache.join("released-sidecars");
        let build = |context: &cache::BuildContext<'_>| release::build_sidecar(context, commit, &target);
        Ok(self.ensure_part(&release::sidecar_recipe(commit), progress, build)?.join("decree-sidecar"))
    }

    /// Only etcd, the baseline of the Raft benchmark.
    pub fn ensure_etcd(&self, progress: &Progress) -> Result<()> {
        Source::Go(&go::ETCD).ensure(&self.cache, progress)
    }

    /// Only the compilers and libraries that Decree needs, and the local tests' tools if they can be installed. Does
    /// nothing without Debian's package manager.
    pub fn ensure_build_tools(progress: &Progress) -> Result<()> {
        if can_install_packages() {
            return debian::ensure(&[debian::BUILD, debian::TESTS, debian::SHIPPING].concat(), progress);
        }
        if debian::is_available() { debian::ensure(debian::BUILD, progress) } else { Ok(()) }
    }

    /// Only what a test cluster without Kubernetes needs. Go is not required.
    pub fn ensure_brokers(&self, progress: &Progress) -> Result<()> {
        debian::ensure(&[debian::NETWORK, debian::KAFKA].concat(), progress)?;
        self.ensure_kafka_tools(progress)
    }

    /// Installs missing Debian packages and builds missing parts.
    pub fn ensure(&self, progress: &Progress) -> Result<()> {
        debian::ensure(
            &[debian::BUILD, debian::TESTS, debian::NETWORK, debian::NODES, debian::KAFKA].concat(),
            progress,
        )?;
        // Maven is network-bound and the Go builds use every core, so run Maven alongside the sequential Go
        // builds.
        std::thread::scope(|scope| {
            let jars = scope.spawn(|| self.ensure_kafka_tools(progress));
            let built = self.ensure_built(progress);
            let jars = jars.join().map_err(|_| anyhow!("the thread that builds kafka panicked"))?;
            built.and(jars)
        })
    }

    /// Like [`Self::ensure`], without Kafka. Java and Maven are not required.
    pub fn ensure_without_kafka(&self, progress: &Progress) -> Result<()> {
        debian::ensure(&[debian::BUILD, debian::TESTS, debian::NETWORK, debian::NODES].concat(), progress)?;
        self.ensure_built(progress)
    }

    fn ensure_built(&self, progress: &Progress) -> Result<()> {
        cache::ensure(&self.cache, &pause::recipe(), progress, pause::build)?;
        self.etcd_and_coredns
            .into_iter()
            .chain(self.sources)
            .try_for_each(|source| source.ensure(&self.cache, progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_built_with_go_unless_micromamba_is_available_or_has_installed_them() {
        let cache = tempfile::tempdir().unwrap();
        let parts = |micromamba| Parts::in_cache(cache.path().to_owned(), micromamba);
        assert!(matches!(parts(false).sources, [Source::Go(_), Source::Go(_), Source::Go(_)]));
        assert!(parts(true).sources.iter().all(|source| matches!(source, Source::Prebuilt(_))));
        assert_eq!(parts(false).kubernetes, directory(cache.path(), &go::KUBERNETES.recipe()));
        assert!(matches!(parts(false).etcd_and_coredns, [Source::Go(_), Source::Go(_)]));
        assert_eq!(parts(true).etcd, parts(false).cluster_etcd, "the benchmark's etcd is never prebuilt");

        std::fs::create_dir_all(parts(true).kubernetes).unwrap();
        assert_eq!(parts(false).kubernetes, parts(true).kubernetes);
        assert_ne!(parts(false).helm, parts(true).helm);
    }
}
