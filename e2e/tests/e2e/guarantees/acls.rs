//! The Kafka ACLs listed in docs/how-to/kafka.md are sufficient, and the engine or its agents report each
//! missing one.

use std::time::Duration;

use anyhow::Result;
use decree_e2e::TestCluster;
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::Namespace;

use super::credentials::{
    ENGINE, apply_engine_with_passwords, command, ensure_no_restart, has_no_problems, propose,
    restart_counts, set_password, wait_condition, wait_conditions_cleared, wait_no_problems, wait_problem,
};

const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn each_missing_acl_is_reported_until_it_is_granted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("rights", |namespace| {
        let user = |role: &str| format!("{}-{role}", namespace.name());
        for role in ["agents", "operator"] {
            set_password(namespace, &user(role), "secret")?;
            namespace.apply_secret(role, &[("username", &user(role)), ("password", "secret")])?;
        }
        let log = namespace.log_topic(ENGINE);
        let heartbeats = format!("{log}.heartbeats");
        let topic = ["--topic", log.as_str()];
        let heartbeats_topic = ["--topic", heartbeats.as_str()];
        let groups = format!("{log}.");
        let group = ["--group", groups.as_str(), "--resource-pattern-type", "prefixed"];
        // The test brokers allow access to any resource without ACLs, so give each resource one.
        for resource in [&topic[..], &heartbeats_topic, &group] {
            change_acl(namespace, "--add", "somebody", &["DELETE"], resource)?;
        }
        let agents = |action: &str, operations: &[&str], resource: &[&str]| {
            change_acl(namespace, action, &user("agents"), operations, resource)
        };
        let operator = |operations: &[&str], resource: &[&str]| {
            change_acl(namespace, "--add", &user("operator"), operations, resource)
        };
        // CREATE on the cluster overrides topic ACLs, and everyone has it while the cluster has no ACLs.
        let deny = format!("User:{}", user("operator"));
        let deny_create = ["--force", "--deny-principal", &deny, "--operation", "CREATE", "--cluster"];
        namespace.cluster().kafka_tool("kafka-acls", &[&["--add"][..], &deny_create].concat(), None)?;
        agents("--add", &["READ", "WRITE"], &topic)?;
        agents("--add", &["WRITE"], &heartbeats_topic)?;
        agents("--add", &["READ"], &group)?;

        apply_engine_with_passwords(namespace)?;

        // Each missing ACL is reported in turn until it is granted.
        let wait_unauthorized = |operation: &str| {
            wait_condition(namespace, "KafkaUnauthorized", &[operation, "docs/how-to/kafka.md"])
        };
        wait_unauthorized(&format!("DESCRIBE on topic {log}"))?;
        operator(&["DESCRIBE"], &topic)?;
        wait_unauthorized(&format!("DESCRIBE on topic {heartbeats}"))?;
        operator(&["DESCRIBE"], &heartbeats_topic)?;
        wait_unauthorized(&format!("CREATE on topic {heartbeats}"))?;
        operator(&["CREATE"], &heartbeats_topic)?;
        wait_unauthorized(&format!("DESCRIBE_CONFIGS on topic {heartbeats}"))?;
        operator(&["DESCRIBE_CONFIGS", "ALTER_CONFIGS", "READ"], &heartbeats_topic)?;
        wait_unauthorized(&format!("CREATE on topic {log}"))?;
        operator(&["CREATE"], &topic)?;
        wait_unauthorized(&format!("DESCRIBE_CONFIGS on topic {log}"))?;
        operator(&["DESCRIBE_CONFIGS", "ALTER_CONFIGS"], &topic)?;
        wait_unauthorized(&format!("WRITE on topic {log}"))?;
        operator(&["WRITE"], &topic)?;
        wait_unauthorized(&format!("READ on topic {log}"))?;
        operator(&["READ"], &topic)?;
        operator(&["DESCRIBE", "DELETE"], &group)?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

        // The agents' documented ACLs are sufficient. If one is revoked, the agents report it and recover
        // when it is restored.
        namespace.apply(&manifests::recorders(ENGINE, 2, &[]).to_string())?;
        let pods = namespace.wait_agents(ENGINE, 2, TIMEOUT)?;
        let initial_restarts = restart_counts(namespace)?;
        propose(&pods, 0..10)?;
        for pod in &pods {
            let read = pod.read_after_barrier("/log")?;
            let recorded = read.as_array().map_or(0, Vec::len);
            anyhow::ensure!(recorded == 10, "{} has {recorded} commands after a barrier", pod.pod);
        }
        wait_no_problems(namespace, &pods)?;
        namespace.wait("the engine's status to show both agents and all commands", TIMEOUT, || {
            let status = namespace.get_json("decisionengine", ENGINE)?["status"].clone();
            let is_reported = status["agents"]["summary"] == "2/2" && status["digests"] == "equal";
            anyhow::ensure!(is_reported && status["head"].as_u64() >= Some(10), "{status}");
            Ok(Some(()))
        })?;

        agents("--remove", &["READ"], &topic)?;
        wait_problem(namespace, &pods, &format!("READ on topic {log}"))?;
        wait_unauthorized(&format!("The agents are missing a Kafka ACL: use topic {log}"))?;
        agents("--add", &["READ"], &topic)?;
        wait_no_problems(namespace, &pods)?;
        wait_conditions_cleared(namespace, &["KafkaUnauthorized"])?;

        agents("--remove", &["WRITE"], &heartbeats_topic)?;
        wait_problem(namespace, &pods, &format!("WRITE on topic {heartbeats}"))?;
        agents("--add", &["WRITE"], &heartbeats_topic)?;
        wait_no_problems(namespace, &pods)?;

        agents("--remove", &["READ"], &group)?;
        propose(&pods, 10..20)?;
        wait_problem(namespace, &pods, &format!("READ on group {groups}"))?;
        wait_condition(namespace, "KafkaRefuses", &[&format!("READ on group {groups}")])?;
        agents("--add", &["READ"], &group)?;
        // Offsets are only committed when they advance, so keep proposing.
        let mut numbers = 100..;
        namespace.wait("offsets to be committed again", TIMEOUT, || {
            let number = numbers.next().unwrap_or_default();
            propose(&pods, number..number + 1)?;
            Ok(has_no_problems(&pods)?.then_some(()))
        })?;
        wait_conditions_cleared(namespace, &["KafkaRefuses"])?;

        agents("--remove", &["WRITE"], &topic)?;
        // Use a new ID each time: a command that gets through is deduplicated later without asking the
        // brokers.
        let mut numbers = 10_000..;
        let response = namespace.wait("a proposal to be rejected", TIMEOUT, || {
            let response = pods[0].replicated().send(&command(numbers.next().unwrap_or_default()))?;
            anyhow::ensure!(
                response.status == 503 && response.body.contains("WRITE on topic"),
                "{response:?}"
            );
            Ok(Some(response.body))
        })?;
        println!("{response}");
        agents("--add", &["WRITE"], &topic)?;
        propose(&pods, 30..40)?;
        namespace.cluster().kafka_tool("kafka-acls", &[&["--remove"][..], &deny_create].concat(), None)?;
        ensure_no_restart(namespace, &initial_restarts)
    })
}

fn change_acl(
    namespace: &Namespace,
    action: &str,
    user: &str,
    operations: &[&str],
    resource: &[&str],
) -> Result<()> {
    let principal = format!("User:{user}");
    let mut arguments = vec![action, "--force", "--allow-principal", &principal];
    // `kafka-acls` expects multi-word operations in camel case.
    let spelled: Vec<&str> = operations
        .iter()
        .map(|operation| match *operation {
            "ALTER_CONFIGS" => "AlterConfigs",
            "DESCRIBE_CONFIGS" => "DescribeConfigs",
            operation => operation,
        })
        .collect();
    for operation in spelled {
        arguments.extend(["--operation", operation]);
    }
    arguments.extend(resource);
    namespace.cluster().kafka_tool("kafka-acls", &arguments, None).map(drop)
}
