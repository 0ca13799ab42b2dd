//! The Kubernetes part of the tutorial with two A2A agents, as written.

use std::fs;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::{self, Step, Terminal};
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster, install};

use crate::applications::refunds::{CLUSTER_HEADING, GUIDE, SETUP};

const ENGINE: &str = "refunds";
const PODS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn a_deleted_billing_pod_leaves_one_refund() -> Result<()> {
    let namespace = TestCluster::of_test()?.reserve_namespace(ENGINE)?;
    follow(&namespace).inspect_err(|_| namespace.explain())
}

fn follow(namespace: &Namespace) -> Result<()> {
    let cluster = namespace.cluster();
    let registry = cluster.image("operator").replace("/operator:dev", "");
    // The cluster has no registry, so the test loads the image onto the nodes.
    let setup = format!("{SETUP}\npodman() {{ :; }}\nREGISTRY={registry}\ncd docs/examples/refunds");
    let mut terminal = Terminal::new(&install::target_directory(cluster)?.join("debug"), &setup)?;
    let packages = cluster.parts().ensure_refunds(&Progress::new())?;
    let image = Image::of_python(&format!("{registry}/refunds:v1"), &packages)?;
    let example = terminal.add_example("refunds")?;
    images::load(cluster, &image.with_directory("app", &example)?)?;
    // Unlike the Containerfile's image, this one finds its packages through a variable that the hook replaces.
    let engine = fs::read_to_string(example.join("engine.yaml"))?;
    let runtime = format!("runtime: Python, pythonPath: {}", packages.display());
    fs::write(example.join("engine.yaml"), engine.replace("runtime: Python", &runtime))?;

    let steps = tutorial::steps(guides::after(GUIDE, CLUSTER_HEADING)?);
    let [Step::Run(deploy), Step::Run(experiment), Step::Expect(shown)] = steps[..] else {
        bail!("the guide's steps have changed: {steps:?}");
    };
    let deployed = terminal.run(cluster.command_inside("sh"), deploy)?;
    ensure!(deployed.code == Some(0), "{deployed:?}");
    let python = format!("PYTHONPATH='{}' python3", packages.display());
    let result =
        terminal.run(cluster.command_inside("sh"), &experiment.replace(".venv/bin/python", &python))?;
    ensure!(result.code == Some(0), "{result:?}");
    tutorial::ensure_shown(shown, &result.stdout)?;
    ensure!(result.stdout.matches(r#""callers""#).count() == 1, "there are several refunds");

    namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
    namespace.wait_reported_digests_equal(ENGINE, TIMEOUT)
}
