//! A running group moves from `emptyDir` to its pods' own claims, without an export.

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::manifests;
use serde_json::json;

use crate::guarantees::group::{ENGINE, GROUP_TIMEOUT, VOTERS, start, under_load, verify};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_moves_to_persistent_volumes_under_load_and_then_survives_losing_all_pods() -> Result<()> {
    TestCluster::of_test()?.in_namespace("to-volumes", |namespace| {
        let service = start(namespace)?;
        let genesis = || {
            namespace.get_json("consensusgroup", ENGINE).map(|mut group| group["status"]["genesis"].take())
        };
        let original = genesis()?;
        let history = under_load(&service, "moving", |progress| {
            progress.wait(20)?;
            namespace.patch_engine(ENGINE, r#"{"spec": {"sidecar": {"volume": {"name": "decree"}}}}"#)?;
            let mut set = manifests::persistent_counters(ENGINE, VOTERS, "decree");
            set["spec"]["selector"]["matchLabels"]["app"] = json!("persistent");
            set["spec"]["template"]["metadata"]["labels"]["app"] = json!("persistent");
            namespace.apply(&set.to_string())?;
            for old in (0..=VOTERS).rev() {
                namespace.scale(&format!("deployment/{ENGINE}"), old)?;
                namespace.wait_group(ENGINE, VOTERS + old, VOTERS, GROUP_TIMEOUT)?;
            }
            progress.wait(20)?;

            namespace.kubectl(&["delete", "pod", "--all", "--grace-period=0", "--force", "--wait=false"])?;
            namespace.wait_group(ENGINE, VOTERS, VOTERS, GROUP_TIMEOUT)?;
            progress.wait(20)
        })?;
        let now = genesis()?;
        ensure!(
            now["incarnation"] == original["incarnation"],
            "the group began as {original}, and is now {now}"
        );
        verify(namespace, &namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?, &history)
    })
}
