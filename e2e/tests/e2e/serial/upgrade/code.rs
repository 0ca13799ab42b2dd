//! An upgrade from the previous release changes no code, and protects the releases after it.

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Request;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::{manifests, s3};
use decree_wire::PROTOCOL_LEVEL;
use serde_json::json;

use super::{TIMEOUT, upgrade_operator, wait_log_level, wait_upgraded, with_previous_release};
use crate::guarantees::handover::fixture::{GUIDE, NEW_LIMIT, OLD_LIMIT};

const WITH_SNAPSHOT: &str = "with-snapshot";
const PLAIN: &str = "plain";
const ENGINES: [&str; 2] = [WITH_SNAPSHOT, PLAIN];

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_released_log_adopts_the_code_of_its_pods() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("adopted", |namespace| {
            let rollout = |engine| {
                anyhow::Ok(namespace.get_json("decisionengine", engine)?["status"]["rollouts"][0].clone())
            };
            let deploy =
                |engine, limit| namespace.apply(&manifests::approvers(engine, 3, limit, &[]).to_string());
            namespace.start_s3()?;
            for name in ENGINES {
                namespace.apply_on(engine(name)?, Backend::Kafka)?;
                deploy(name, OLD_LIMIT)?;
            }
            for name in ENGINES {
                let body = json!({"id": "first", "payer": "ann", "amount": OLD_LIMIT}).to_string();
                let payment = Request { body, ..Request::post_token("/payments", "first") };
                wait_upgraded(namespace, name, 0)?[0].replicated().send(&payment)?.json()?;
            }

            upgrade_operator(cluster)?;
            ENGINES.into_iter().try_for_each(|name| namespace.restart(&format!("deployment/{name}")))?;
            for name in ENGINES {
                wait_upgraded(namespace, name, 3)?;
                wait_log_level(namespace, name, PROTOCOL_LEVEL)?;
            }
            let adopted = namespace.wait("an active revision", TIMEOUT, || {
                let rollout = rollout(WITH_SNAPSHOT)?;
                Ok(rollout["active"].is_string().then_some(rollout))
            })?;
            ensure!(adopted["activation"] == 0, "the upgrade caused a handover: {adopted}");

            ENGINES.into_iter().try_for_each(|name| deploy(name, NEW_LIMIT).map(drop))?;
            namespace.wait_engine_message(PLAIN, "Advice", &["CodeChanged", "(args)"], TIMEOUT)?;
            namespace.wait_rollout(&format!("deployment/{WITH_SNAPSHOT}"))?;
            ensure!(rollout(WITH_SNAPSHOT)?["activation"] == 1, "{}", rollout(WITH_SNAPSHOT)?);
            for agent in wait_upgraded(namespace, WITH_SNAPSHOT, 3)? {
                let held = agent.read_after_barrier("/snapshot")?;
                ensure!(held[0]["approved"] == true, "{} has {held}", agent.pod);
            }
            Ok(())
        })
    })
}

fn engine(name: &str) -> Result<serde_json::Value> {
    let mut engine = guides::examples(GUIDE)?.pop().context("find the guide's engine")?;
    engine["metadata"]["name"] = json!(name);
    engine["spec"]["snapshots"] = s3::snapshots(1000);
    let class = &mut engine["spec"]["agents"][0];
    class["replicate"]["service"]["name"] = json!(name);
    if name == PLAIN {
        class.as_object_mut().context("find the class")?.remove("snapshot");
    }
    Ok(engine)
}
