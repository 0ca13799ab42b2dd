//! The Kafka ACLs listed in docs/how-to/kafka.md are sufficient, and the engine or its agents report each
//! missing one.

use std::time::Duration;

use anyhow::Result;
use decree_e2e::TestCluster;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::Namespace;

use super::credentials::{
    ENGINE, apply_engine_with_passwords, command, is_untroubled, lives, propose, says, says_no_more,
    set_password, troubled, untroubled,
};

const LIMIT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn each_missing_right_is_named() -> Result<()> {
    TestCluster::of_test()?.in_namespace("rights", |namespace| {
        let user = |role: &str| format!("{}-{role}", namespace.name());
        for role in ["agents", "operator"] {
            set_password(namespace, &user(role), "secret")?;
            namespace.apply_secret(role, &[("username", &user(role)), ("password", "secret")])?;
        }
        let log = namespace.log_topic(ENGINE);
        let heartbeats = format!("{log}.heartbeats");
        let (topic, beats) = (["--topic", log.as_str()], ["--topic", heartbeats.as_str()]);
        let groups = format!("{log}.");
        let group = ["--group", groups.as_str(), "--resource-pattern-type", "prefixed"];
        // The test brokers allow access to any resource without ACLs, so give each resource one.
        for resource in [&topic[..], &beats, &group] {
            change(namespace, "--add", "somebody", &["DELETE"], resource)?;
        }
        let agents = |change_: &str, rights: &[&str], of: &[&str]| {
            change(namespace, change_, &user("agents"), rights, of)
        };
        let operator =
            |rights: &[&str], of: &[&str]| change(namespace, "--add", &user("operator"), rights, of);
        // CREATE on the cluster overrides topic ACLs, and everyone has it while the cluster has no ACLs.
        let deny = format!("User:{}", user("operator"));
        let deny_create = ["--force", "--deny-principal", &deny, "--operation", "CREATE", "--cluster"];
        namespace.cluster().kafka_tool("kafka-acls", &[&["--add"][..], &deny_create].concat(), None)?;
        agents("--add", &["READ", "WRITE"], &topic)?;
        agents("--add", &["WRITE"], &beats)?;
        agents("--add", &["READ"], &group)?;

        apply_engine_with_passwords(namespace)?;

        // Each missing ACL is reported in turn until it is granted.
        let refused = |right: &str| says(namespace, "KafkaUnauthorized", &[right, "docs/how-to/kafka.md"]);
        refused(&format!("DESCRIBE on topic {log}"))?;
        operator(&["DESCRIBE"], &topic)?;
        refused(&format!("DESCRIBE on topic {heartbeats}"))?;
        operator(&["DESCRIBE"], &beats)?;
        refused(&format!("CREATE on topic {heartbeats}"))?;
        operator(&["CREATE"], &beats)?;
        refused(&format!("DESCRIBE_CONFIGS on topic {heartbeats}"))?;
        operator(&["DESCRIBE_CONFIGS", "ALTER_CONFIGS", "READ"], &beats)?;
        refused(&format!("CREATE on topic {log}"))?;
        operator(&["CREATE"], &topic)?;
        refused(&format!("DESCRIBE_CONFIGS on topic {log}"))?;
        operator(&["DESCRIBE_CONFIGS", "ALTER_CONFIGS"], &topic)?;
        refused(&format!("WRITE on topic {log}"))?;
        operator(&["WRITE"], &topic)?;
        refused(&format!("READ on topic {log}"))?;
        operator(&["READ"], &topic)?;
        operator(&["DESCRIBE", "DELETE"], &group)?;
        namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;

        // The agents' documented ACLs are sufficient. If one is revoked, the agents report it and recover
        // when it is restored.
        namespace.apply(&manifests::recorders(ENGINE, 2, &[]).to_string())?;
        let pods = namespace.wait_agents(ENGINE, 2, LIMIT)?;
        let begun = lives(namespace)?;
        propose(&pods, 0..10)?;
        for pod in &pods {
            let read = pod.read_after_barrier("/log")?;
            let recorded = read.as_array().map_or(0, Vec::len);
            anyhow::ensure!(recorded == 10, "{} has {recorded} commands after a barrier", pod.pod);
        }
        untroubled(namespace, &pods)?;
        namespace.wait("the engine's status to show both agents and all commands", LIMIT, || {
            let status = namespace.get_json("decisionengine", ENGINE)?["status"].clone();
            let heard = status["agents"]["summary"] == "2/2" && status["digests"] == "equal";
            anyhow::ensure!(heard && status["head"].as_u64() >= Some(10), "{status}");
            Ok(Some(()))
        })?;

        agents("--remove", &["READ"], &topic)?;
        troubled(namespace, &pods, &format!("READ on topic {log}"))?;
        refused(&format!("The agents are missing a Kafka ACL: use topic {log}"))?;
        agents("--add", &["READ"], &topic)?;
        untroubled(namespace, &pods)?;
        says_no_more(namespace, &["KafkaUnauthorized"])?;

        agents("--remove", &["WRITE"], &beats)?;
        troubled(namespace, &pods, &format!("WRITE on topic {heartbeats}"))?;
        agents("--add", &["WRITE"], &beats)?;
        untroubled(namespace, &pods)?;

        agents("--remove", &["READ"], &group)?;
        propose(&pods, 10..20)?;
        troubled(namespace, &pods, &format!("READ on group {groups}"))?;
        says(namespace, "KafkaRefuses", &[&format!("READ on group {groups}")])?;
        agents("--add", &["READ"], &group)?;
        // Offsets are only committed when they advance, so keep proposing.
        let mut numbers = 100..;
        namespace.wait("offsets to be committed again", LIMIT, || {
            let number = numbers.next().unwrap_or_default();
            propose(&pods, number..number + 1)?;
            Ok(is_untroubled(&pods)?.then_some(()))
        })?;
        says_no_more(namespace, &["KafkaRefuses"])?;

        agents("--remove", &["WRITE"], &topic)?;
        // Use a new ID each time: a command that gets through is deduplicated later without asking the
        // brokers.
        let mut numbers = 10_000..;
        let answer = namespace.wait("a proposal to be rejected", LIMIT, || {
            let answer = pods[0].replicated().send(&command(numbers.next().unwrap_or_default()))?;
            anyhow::ensure!(answer.status == 503 && answer.body.contains("WRITE on topic"), "{answer:?}");
            Ok(Some(answer.body))
        })?;
        println!("{answer}");
        agents("--add", &["WRITE"], &topic)?;
        propose(&pods, 30..40)?;
        namespace.cluster().kafka_tool("kafka-acls", &[&["--remove"][..], &deny_create].concat(), None)?;
        anyhow::ensure!(lives(namespace)? == begun, "a pod was recreated, or a container restarted");
        Ok(())
    })
}

fn change(namespace: &Namespace, change: &str, user: &str, rights: &[&str], of: &[&str]) -> Result<()> {
    let principal = format!("User:{user}");
    let mut arguments = vec![change, "--force", "--allow-principal", &principal];
    // `kafka-acls` expects multi-word operations in camel case.
    let spelled: Vec<&str> = rights
        .iter()
        .map(|right| match *right {
            "ALTER_CONFIGS" => "AlterConfigs",
            "DESCRIBE_CONFIGS" => "DescribeConfigs",
            right => right,
        })
        .collect();
    for right in spelled {
        arguments.extend(["--operation", right]);
    }
    arguments.extend(of);
    namespace.cluster().kafka_tool("kafka-acls", &arguments, None).map(drop)
}
