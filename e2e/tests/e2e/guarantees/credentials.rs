//! Missing or wrong Kafka credentials are reported, the engine recovers once they are fixed, and rotation
//! needs no restart.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::Request;
use decree_e2e::cluster::kafka::{MUTUAL_TLS, OAUTH_SCOPE, SASL};
use decree_e2e::fixtures::agents::{Agent, ensure_same_commands_once, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::fixtures::namespace::Namespace;
use decree_e2e::fixtures::oauth::{self, TokenEndpoint};
use decree_wire::document::local_api::TOKEN_FILE;
use serde_json::{Value, json};

pub(crate) const ENGINE: &str = "ledger";
const AGENTS: usize = 2;
/// Covers the kubelet's sync period plus its cache TTL, which delay a Secret update.
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn wrong_passwords_are_reported_and_rotation_needs_no_restart() -> Result<()> {
    TestCluster::of_test()?.in_namespace("passwords", |namespace| {
        let user = |role: &str| format!("{}-{role}", namespace.name());
        for role in ["agents", "operator"] {
            set_password(namespace, &user(role), "first")?;
        }
        apply_engine_with_passwords(namespace)?;
        wait_condition(
            namespace,
            "SecretMissing",
            &["Secret operator", "Secret agents", "spec.kafka.admin.sasl"],
        )?;

        // As Strimzi writes it. The rotation below adds `username`.
        let jaas = format!(r#"ScramLoginModule required username="{}" password="first";"#, user("agents"));
        namespace.apply_secret("agents", &[("sasl.jaas.config", &jaas), ("password", "first")])?;
        namespace.apply_secret("operator", &[("username", &user("operator")), ("password", "wrong")])?;
        wait_condition(namespace, "KafkaUnauthenticated", &["invalid credentials", "spec.kafka"])?;
        namespace.apply_secret("operator", &[("username", &user("operator")), ("password", "first")])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let written = namespace.get_json("secret", &format!("decree-{ENGINE}"))?;
        ensure!(
            written["data"]["kafka-password"].is_string(),
            "the sidecar configuration Secret lacks the agents' password"
        );
        ensure!(
            written["data"].as_object().is_some_and(|data| data.len() == 4 && data.contains_key(TOKEN_FILE)),
            "the Secret has unexpected keys"
        );

        namespace.apply(&manifests::recorders(ENGINE, AGENTS, &[]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        let initial_restarts = restart_counts(namespace)?;
        propose(&agents, 0..20)?;

        // With a wrong new password, the agents keep their existing connection and report the error.
        namespace.apply_secret("agents", &[("username", &user("agents")), ("password", "second")])?;
        wait_problem(namespace, &agents, "rejected the credentials")?;
        propose(&agents, 20..40)?;
        // The engine also reports it, with or without agents, and stays ready.
        wait_condition(
            namespace,
            "KafkaUnauthenticated",
            &["Agents cannot connect to Kafka", "spec.kafka.sasl"],
        )?;
        wait_condition(namespace, "KafkaRefuses", &["rejected the credentials"])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        // Fixing the password on the brokers is enough. Nothing changes in Kubernetes.
        set_password(namespace, &user("agents"), "second")?;
        wait_reconnected(namespace, &agents, 1)?;
        wait_no_problems(namespace, &agents)?;
        wait_conditions_cleared(namespace, &["KafkaUnauthenticated", "KafkaRefuses"])?;
        propose(&agents, 40..60)?;
        // A deleted Secret is reported, and running agents keep their credentials.
        namespace.kubectl(&["delete", "secret", "agents"])?;
        wait_condition(namespace, "SecretMissing", &["Secret agents"])?;
        propose(&agents, 60..70)?;
        namespace.apply_secret("agents", &[("username", &user("agents")), ("password", "second")])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        // Rotate the operator's password on the brokers and in its Secret.
        set_password(namespace, &user("operator"), "third")?;
        namespace.apply_secret("operator", &[("username", &user("operator")), ("password", "third")])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;

        ensure_recorded(namespace, &agents, 70, None)?;
        ensure_no_restart(namespace, &initial_restarts)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_wrong_ca_is_reported_and_certificate_renewal_needs_no_restart() -> Result<()> {
    TestCluster::of_test()?.in_namespace("certificates", |namespace| {
        let directory = namespace.cluster().kafka_certificates();
        let pem =
            |file: &str| fs::read_to_string(directory.join(file)).with_context(|| format!("read {file}"));
        let client = |file: &str, [certificate_key, private_key]: [&str; 2]| -> Result<()> {
            let certificate = pem(&format!("{file}.crt"))?;
            let key = pem(&format!("{file}.key"))?;
            namespace.apply_secret("client", &[(certificate_key, &certificate), (private_key, &key)])
        };
        let mut engine = engine_without_client_credentials(namespace);
        engine["spec"]["kafka"]["bootstrapServers"] = servers(namespace, MUTUAL_TLS);
        engine["spec"]["kafka"]["tls"] =
            json!({"caSecret": {"name": "ca"}, "clientSecret": {"name": "client"}});
        // The application's own token, which the sidecar adds to each delivery.
        let token = "Bearer of-the-secret";
        namespace.apply_secret("token", &[("Authorization", token)])?;
        engine["spec"]["agents"][0]["app"]["deliverHeaders"] = json!({"secret": {"name": "token"}});
        engine["spec"]["agents"][0]["replicate"]["authorize"] = json!({"anyone": true});
        // A valid certificate, but not the brokers' CA.
        namespace.apply_secret("ca", &[("ca.crt", &pem("client.crt")?)])?;
        client("client", ["user.crt", "user.key"])?; // as Strimzi writes it
        namespace.apply(&engine.to_string())?;
        wait_condition(namespace, "UntrustedCertificate", &["certificate verify failed", "caSecret"])?;
        namespace.apply_secret("ca", &[("ca.crt", &pem("ca.crt")?)])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        wait_condition(namespace, "AdminCredentialsShared", &["spec.kafka.admin"])?;

        namespace.apply(&manifests::recorders(ENGINE, AGENTS, &[]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        let initial_restarts = restart_counts(namespace)?;
        propose(&agents, 0..20)?;
        let renewed = format!("client-{}", namespace.name());
        namespace.cluster().sign_kafka_client(&renewed)?;
        client(&renewed, ["tls.crt", "tls.key"])?;
        wait_reconnected(namespace, &agents, 1)?;
        propose(&agents, 20..40)?;
        // Remove the first bootstrap server.
        let bootstrap_servers =
            engine["spec"]["kafka"]["bootstrapServers"].as_array_mut().context("read the servers")?;
        bootstrap_servers.remove(0);
        namespace.apply(&engine.to_string())?;
        wait_reconnected(namespace, &agents, 2)?;
        propose(&agents, 40..50)?;
        ensure_recorded(namespace, &agents, 50, Some(token))?;
        ensure_no_restart(namespace, &initial_restarts)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_operator_and_the_agents_use_oauth_tokens() -> Result<()> {
    TestCluster::of_test()?.in_namespace("oauth", |namespace| {
        let endpoint = TokenEndpoint::start()?;
        let mut engine = engine_without_client_credentials(namespace);
        engine["spec"]["kafka"]["bootstrapServers"] = servers(namespace, SASL);
        engine["spec"]["kafka"]["sasl"] = json!({
            "mechanism": "OAUTHBEARER",
            "secret": {"name": "client"},
            "oauth": {"tokenUrl": endpoint.url(), "scope": OAUTH_SCOPE},
        });
        namespace.apply_secret("client", &[("clientId", oauth::CLIENT_ID), ("clientSecret", "wrong")])?;
        namespace.apply(&engine.to_string())?;
        wait_condition(namespace, "KafkaUnauthenticated", &["invalid_client"])?;
        namespace.apply_secret(
            "client",
            &[("clientId", oauth::CLIENT_ID), ("clientSecret", oauth::CLIENT_SECRET)],
        )?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        namespace.apply(&manifests::recorders(ENGINE, AGENTS, &[]).to_string())?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        propose(&agents, 0..10)?;
        std::thread::sleep(Duration::from_secs(oauth::LIFETIME));
        propose(&agents, 10..20)?;
        ensure_recorded(namespace, &agents, 20, None)
    })
}

/// Applies an engine that authenticates with the Secrets `agents` and `operator`.
pub(crate) fn apply_engine_with_passwords(namespace: &Namespace) -> Result<()> {
    let mut engine = engine_without_client_credentials(namespace);
    let sasl = |secret: &str| json!({"mechanism": "SCRAM-SHA-512", "secret": {"name": secret}});
    engine["spec"]["kafka"]["bootstrapServers"] = servers(namespace, SASL);
    engine["spec"]["kafka"]["sasl"] = sasl("agents");
    engine["spec"]["kafka"]["admin"] = json!({"sasl": sasl("operator")});
    namespace.apply(&engine.to_string()).map(drop)
}

fn engine_without_client_credentials(namespace: &Namespace) -> Value {
    let mut engine = manifests::replicated_recorder_engine(namespace.cluster(), ENGINE);
    engine["spec"]["agents"][0]["replicate"]["dropHeaders"] = json!(["Authorization"]);
    engine
}

fn servers(namespace: &Namespace, port: u16) -> Value {
    json!(namespace.cluster().kafka_listeners(port).split(',').collect::<Vec<_>>())
}

pub(crate) fn set_password(namespace: &Namespace, user: &str, password: &str) -> Result<()> {
    let config = format!("SCRAM-SHA-512=[iterations=4096,password={password}]");
    let arguments = ["--alter", "--entity-type", "users", "--entity-name", user, "--add-config", &config];
    namespace.cluster().kafka_tool("kafka-configs", &arguments, None).map(drop)
}

/// Waits for a condition with this reason whose message contains all of `words`.
pub(crate) fn wait_condition(namespace: &Namespace, reason: &str, words: &[&str]) -> Result<()> {
    namespace.wait(&format!("{reason} with a message that contains {words:?}"), TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let conditions = engine["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let has_message = |condition: &Value| {
            let message = condition["message"].as_str().unwrap_or_default();
            condition["reason"] == reason && words.iter().all(|word| message.contains(word))
        };
        ensure!(conditions.iter().any(has_message), "{conditions:?}");
        Ok(Some(()))
    })?;
    println!("{reason}: {words:?}");
    Ok(())
}

/// Waits until none of these conditions is present.
pub(crate) fn wait_conditions_cleared(namespace: &Namespace, conditions: &[&str]) -> Result<()> {
    namespace.wait(&format!("no {conditions:?}"), TIMEOUT, || {
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        let remaining = conditions.iter().find(|condition| status_of(&engine, condition).is_some());
        ensure!(remaining.is_none(), "{}", engine["status"]["conditions"]);
        Ok(Some(()))
    })
}

/// Each pod's UID and restart counts, for detecting replacements and restarts.
pub(crate) fn restart_counts(namespace: &Namespace) -> Result<Vec<Value>> {
    let pods = namespace.list_json("pods", "")?;
    let restarts = |pod: &Value, field: &str| {
        let all = pod["status"][field].as_array().cloned().unwrap_or_default();
        all.into_iter().map(|container| container["restartCount"].clone()).collect::<Vec<_>>()
    };
    let counts_of_pod = |pod: &Value| {
        json!([
            pod["metadata"]["uid"],
            restarts(pod, "containerStatuses"),
            restarts(pod, "initContainerStatuses")
        ])
    };
    let mut counts: Vec<_> = pods.iter().map(counts_of_pod).collect();
    counts.sort_by_key(ToString::to_string);
    Ok(counts)
}

pub(crate) fn command(number: usize) -> Request {
    Request {
        method: "POST",
        path: "/decisions".into(),
        id: Some(format!("number-{number}")),
        // A client's credentials must not be written to the log or reach the application.
        headers: vec![("authorization", "Bearer of-the-client".to_owned())],
        body: number.to_string(),
    }
}

/// Proposes each number to the agents in round-robin order, retrying until it gets a response.
pub(crate) fn propose(agents: &[Agent], numbers: std::ops::Range<usize>) -> Result<()> {
    for number in numbers {
        let agent = &agents[number % agents.len()];
        let outcome = agent.replicated().send_with_retries(&command(number), TIMEOUT);
        let reply = outcome.last.with_context(|| format!("propose {number} to {}", agent.pod))?;
        ensure!(reply.status == 200, "command {number} returned {}: {}", reply.status, reply.body);
    }
    Ok(())
}

pub(crate) fn wait_problem(namespace: &Namespace, agents: &[Agent], words: &str) -> Result<()> {
    for agent in agents {
        namespace.wait(&format!("{} to report {words:?}", agent.pod), TIMEOUT, || {
            let problems = agent.status()?["troubles"].to_string();
            ensure!(problems.contains(words), "{problems}");
            Ok(Some(()))
        })?;
    }
    println!("agents report {words:?}");
    Ok(())
}

pub(crate) fn wait_no_problems(namespace: &Namespace, agents: &[Agent]) -> Result<()> {
    for agent in agents {
        namespace.wait(&format!("{} to report no problems", agent.pod), TIMEOUT, || {
            let problems = agent.status()?["troubles"].clone();
            ensure!(problems.as_array().is_none_or(Vec::is_empty), "{problems}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

pub(crate) fn has_no_problems(agents: &[Agent]) -> Result<bool> {
    let problems = agents.iter().map(|agent| Ok(agent.status()?["troubles"].clone()));
    let problems = problems.collect::<Result<Vec<_>>>()?;
    Ok(problems.iter().all(|problems| problems.as_array().is_none_or(Vec::is_empty)))
}

fn wait_reconnected(namespace: &Namespace, agents: &[Agent], times: usize) -> Result<()> {
    for agent in agents {
        namespace.wait(&format!("{} to switch to the new credentials", agent.pod), TIMEOUT, || {
            let log = namespace.logs(&agent.pod, "decree")?;
            let seen = log.matches("switched to the new broker connection").count();
            ensure!(seen >= times, "{seen} of {times} times");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// Checks that every agent recorded `count` commands, each with this `Authorization` header.
fn ensure_recorded(
    namespace: &Namespace,
    agents: &[Agent],
    count: usize,
    authorization: Option<&str>,
) -> Result<()> {
    for agent in agents {
        agent.wait_recorded(count, TIMEOUT)?;
    }
    let all = ensure_same_commands_once(agents)?;
    ensure!(all.len() == count, "{} were recorded, and {count} proposed", all.len());
    let other = all.iter().find(|command| command["authorization"].as_str() != authorization);
    ensure!(other.is_none(), "not delivered with {authorization:?}: {other:?}");
    namespace.wait_equal_digests(agents, TIMEOUT).map(drop)
}

pub(crate) fn ensure_no_restart(namespace: &Namespace, before: &[Value]) -> Result<()> {
    ensure!(restart_counts(namespace)? == before, "a pod was recreated, or a container restarted");
    Ok(())
}
