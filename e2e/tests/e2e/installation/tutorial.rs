//! The commands of the manual's third and fourth page: they install Decree, deploy the example and change its rule.

use std::fs;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::cli::Run;
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};

use super::INSTALLATION;

pub(super) const DEPLOY: &str = include_str!("../../../../docs/how-to/production.md");
const CHANGE: &str = include_str!("../../../../docs/how-to/release.md");
const PAGE_REGISTRY: &str = "registry.example.com/team";
/// What [`Reader::load_image`] builds instead.
const CONTAINERFILE: &str =
    "\nCOPY app.py /app.py\nUSER 65532:65532\nENTRYPOINT [\"python3\", \"/app.py\"]\n";
pub(super) const PODS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_application_is_deployed_changed_and_explained_as_the_pages_say() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let registry = cluster.image("operator").replace("/operator:dev", "");
    follow(&cluster, &registry, &[DEPLOY, CHANGE], |_| Ok(()))
}

/// Follows `pages` with the images that the nodes have under `registry`, runs `check`, and restores the installation.
pub(super) fn follow(
    cluster: &TestCluster,
    registry: &str,
    pages: &[&str],
    check: impl FnOnce(&Namespace) -> Result<()>,
) -> Result<()> {
    let _installation = INSTALLATION.lock();
    let namespace = cluster.reserve_namespace("shop")?;
    let result = Reader::new(&namespace, registry)?
        .follow(pages)
        .and_then(|()| check(&namespace))
        .inspect_err(|_| namespace.explain());
    // The page has installed the chart with its default values.
    let restored = install::helm(cluster, &Progress::new()).and_then(|()| install::wait_for_rollout(cluster));
    result.and(restored)
}

struct Reader<'a> {
    namespace: &'a Namespace,
    terminal: Terminal,
    registry: &'a str,
}

impl<'a> Reader<'a> {
    fn new(namespace: &'a Namespace, registry: &'a str) -> Result<Self> {
        let cluster = namespace.cluster();
        // The cluster has no registry, and its nodes already have Decree's images.
        let setup = format!("podman() {{ :; }}\ncd {}", tutorial::EXAMPLE);
        let terminal = Terminal::new(&install::target_directory(cluster)?.join("debug"), &setup)?;
        Ok(Self { namespace, terminal, registry })
    }

    fn follow(&mut self, pages: &[&str]) -> Result<()> {
        let mut output = String::new();
        for step in pages.iter().copied().flat_map(tutorial::steps) {
            match step {
                Step::Run(script) => output = self.run_block(script)?.stdout,
                Step::Expect(shown) => tutorial::ensure_shown(shown, &output)?,
                Step::Interrupt => bail!("these pages start nothing that Ctrl-C stops"),
            }
        }
        Ok(())
    }

    fn run_block(&mut self, script: &str) -> Result<Run> {
        let namespace = self.namespace;
        if let Some((_, rest)) = script.split_once("podman push $REGISTRY/approvals:") {
            self.load_image(rest.lines().next().unwrap_or_default())?;
        }
        if script.contains("helm upgrade ") {
            // Unlike a reader's cluster, this one has an operator, whose old pods would inject their own sidecar image.
            let run = self.run(script)?;
            install::wait_for_rollout(namespace.cluster()).map(|()| run)
        } else if script.starts_with("decree check ") {
            // The page says that it can fail at first.
            namespace.wait("the production checks to pass", TIMEOUT, || self.run(script).map(Some))
        } else {
            self.run(script)
        }
    }

    fn run(&mut self, script: &str) -> Result<Run> {
        let shell = self.namespace.cluster().command_inside("sh");
        let run = self.terminal.run(shell, &script.replace(PAGE_REGISTRY, self.registry))?;
        // The backtest finds a difference.
        let expected = i32::from(script.contains("decree replay "));
        ensure!(run.code == Some(expected), "{run:?}");
        Ok(run)
    }

    /// Builds the example's image from this machine's Python, and from `app.py` as the pages have left it.
    fn load_image(&self, tag: &str) -> Result<()> {
        let example = self.terminal.example();
        let containerfile = fs::read_to_string(example.join("Containerfile"))?;
        ensure!(containerfile.ends_with(CONTAINERFILE), "the test's image differs from {containerfile}");
        let no_packages = tempfile::tempdir()?;
        let image = Image::of_python(&format!("{}/approvals:{tag}", self.registry), no_packages.path())?
            .with_file("app.py", fs::read(example.join("app.py"))?)
            .with_command(&["/app.py"]);
        images::load(self.namespace.cluster(), &image)
    }
}
