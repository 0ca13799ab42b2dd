//! A request that the application always rejects with 429 does not block the engine permanently.

use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::{Client, Reply, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::util::wait;
use serde_json::json;

const ENGINE: &str = "tally";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_permanent_429_is_final_or_skipped_by_annotation_or_policy_while_reads_continue() -> Result<()> {
    TestCluster::of_test()?.in_namespace("refusals", |namespace| {
        let mut engine = manifests::counter_engine(namespace.cluster(), ENGINE);
        let class = &mut engine["spec"]["agents"][0];
        class["app"]["overdueAfter"] = json!("2s");
        class["replicate"]["rules"] = json!([
            {"methods": ["POST"], "pathPrefix": "/refuse/quota", "finalStatuses": [429]},
            {"methods": ["POST"], "pathPrefix": "/"},
        ]);
        namespace.apply(&engine.to_string())?;
        namespace.apply(&manifests::counters(ENGINE, 3).to_string())?;
        let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
        let proxy = agents[0].replicated();
        let reply = post(&proxy, "/refuse/quota", "quota")?;
        ensure!(reply.status == 429 && reply.header("decree-position").is_some(), "{reply:?}");

        let reply = post(&proxy, "/refuse/forever", "first")?;
        ensure!(reply.status == 504, "{reply:?}");
        let words = ["(POST /refuse/forever)", "status 429", "finalStatuses", "kubectl"];
        let message = namespace.wait_engine_message(ENGINE, "AgentOverdue", &words, TIMEOUT)?;
        println!("{message}");
        namespace.cluster().shell(message.split('`').nth(1).context("find the command")?)?;
        expect_skip(&agents, "first")?;

        engine["spec"]["agents"][0]["app"]["onPoison"] = json!("Skip");
        namespace.apply(&engine.to_string())?;
        expect_skip(&agents, "second")?;
        let reply = proxy.send_with_retries(&request("/increment", "after"), TIMEOUT).last?;
        ensure!(reply.json()?["count"] == 1, "{reply:?}");
        namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
    })
}

fn request(path: &str, id: &str) -> Request {
    let headers = vec![("prefer", "wait=2".to_owned())];
    Request { headers, ..Request::post_token(path, id) }
}

fn post(proxy: &Client, path: &str, id: &str) -> Result<Reply> {
    proxy.send(&request(path, id))
}

/// Repeats a refused command until it is reported as skipped. Every agent must serve reads all the while.
fn expect_skip(agents: &[Agent], id: &str) -> Result<()> {
    wait::until_or_fail("the command to be skipped", TIMEOUT, || {
        agents.iter().try_for_each(|agent| agent.replicated().get_json("/count").map(drop))?;
        let reply = post(&agents[0].replicated(), "/refuse/forever", id)?;
        Ok(if reply.status == 422 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(format!("{reply:?}"))
        })
    })
}
