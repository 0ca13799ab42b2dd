//! A member with a damaged Raft log rejoins its group with no administrator.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::history::ClientResult;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::cli::Cli;
use decree_wire::pod::CONTAINER;

use super::group::{ENGINE, GROUP_TIMEOUT, VOTERS, leader, posts, start, verify, wait_healthy};

const POSTS: usize = 20;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_leader_with_a_damaged_log_rejoins_as_a_new_member() -> Result<()> {
    TestCluster::of_test()?.in_namespace("damage", |namespace| {
        let service = start(namespace)?;
        let mut history = posts(&service, "before", POSTS);
        let victim = leader(namespace)?;
        let old_id = victim.status()?["group"]["member"].take();
        let pod = namespace.get_json("pod", &victim.pod)?;
        let sidecar = namespace.cluster().container_process(&pod, CONTAINER)?;
        let stopped = sidecar.stop()?;
        damage(&raft_directory(sidecar.id()).join("log/store/0.jnl"))?;
        sidecar.kill()?;
        drop(stopped);

        namespace.wait_restarted(&pod, CONTAINER, GROUP_TIMEOUT)?;
        history.append(posts(&service, "meanwhile", POSTS));
        namespace.wait("the member's return with a new ID", GROUP_TIMEOUT, || {
            let group = victim.status()?["group"].take();
            Ok((group["member"].is_u64() && group["member"] != old_id).then_some(()))
        })?;
        wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        history.append(posts(&service, "after", POSTS));
        ensure!(history.count(ClientResult::Acknowledged) == 3 * POSTS, "some posts failed: {history:?}");
        verify(namespace, &agents, &history)?;

        let pod = namespace.get_json("pod", &victim.pod)?;
        let sidecar = namespace.cluster().container_process(&pod, CONTAINER)?;
        ensure!(raft_directory(sidecar.id()).join("log.damaged").exists(), "the damaged log was deleted");
        ensure_exports(&Cli::new(namespace)?, &victim, 3 * POSTS)
    })
}

fn raft_directory(sidecar: u32) -> PathBuf {
    format!("/proc/{sidecar}/root/var/lib/decree/raft").into()
}

/// Overwrites some bytes in the middle of what a journal holds.
fn damage(journal: &Path) -> Result<()> {
    let written = fs::read(journal)?.iter().rposition(|byte| *byte != 0).context("find the journal's end")?;
    Ok(OpenOptions::new().write(true).open(journal)?.write_all_at(&[0xa5; 16], written as u64 / 2)?)
}

/// The repaired member's own log has every command.
fn ensure_exports(cli: &Cli<'_>, agent: &Agent, commands: usize) -> Result<()> {
    let export = |pod: &str| format!("decree export {ENGINE} -n shop --pod {pod} -o own.decree");
    let unknown = cli.try_script(&export("nobody"))?;
    ensure!(unknown.stderr.contains("there is no agent nobody"), "{}", unknown.stderr);
    cli.script(&export(&agent.pod))?;
    let summary = cli.inspect("own.decree")?;
    ensure!(summary["commands"].as_u64() >= Some(commands as u64), "{summary}");
    Ok(())
}
