//! An engine on Pulsar, with TLS, a token and snapshots. It loses nothing when the broker is killed, and reports a
//! truncated topic.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::{Client, Request};
use decree_e2e::cluster::pulsar::{ADMIN_URL, TLS_ADMIN_URL, TLS_SERVICE_URL, TOKEN, Tuning};
use decree_e2e::fixtures::{guides, manifests, s3};
use decree_e2e::workload::posting::Posting;
use serde_json::json;

use super::repair;

const GUIDE: &str = include_str!("../../../../docs/how-to/pulsar.md");
const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_engine_survives_a_broker_kill_and_reports_a_truncated_topic() -> Result<()> {
    repair::in_namespace("pulsar", |namespace| {
        namespace.cluster().start_pulsar(Tuning::Tests)?;
        let result =
            start(namespace).and_then(|()| write_and_kill(namespace)).and_then(|()| truncate(namespace));
        result.and(namespace.cluster().kill_pulsar())
    })
}

/// Creates the engine with a wrong CA, no consent to one bookie and a wrong token, and corrects one after the other.
fn start(namespace: &Namespace) -> Result<()> {
    let cluster = namespace.cluster();
    namespace.start_s3()?;
    let mut pulsar = guides::example(GUIDE)?["spec"]["pulsar"].take();
    pulsar["serviceUrl"] = json!(TLS_SERVICE_URL);
    pulsar["adminUrl"] = json!(TLS_ADMIN_URL);
    pulsar["topic"] = json!(format!("persistent://{}", topic(namespace)));
    let mut engine = manifests::counter_engine(cluster, ENGINE);
    engine["spec"]["pulsar"] = pulsar;
    engine["spec"]["snapshots"] = s3::snapshots(100);
    let refusal = namespace.apply_expect_refused(&engine.to_string())?;
    ensure!(refusal.contains("pulsar cannot be combined with kafka"), "{refusal}");
    engine["spec"].as_object_mut().map(|spec| spec.remove("kafka"));

    let trust = |ca| namespace.apply_secret("pulsar-ca", &[("ca.crt", &std::fs::read_to_string(ca)?)]);
    trust(cluster.kafka_certificates().join("ca.crt"))?;
    namespace.apply_secret("pulsar-agents", &[("token", TOKEN)])?;
    namespace.apply_secret("pulsar-operator", &[("token", "not.a.token")])?;
    namespace.apply(&engine.to_string())?;
    namespace.wait_engine_reason(ENGINE, "UntrustedCertificate", TIMEOUT)?;
    trust(cluster.pulsar_ca())?;
    namespace.wait_engine_reason(ENGINE, "SingleCopy", TIMEOUT)?;
    engine["spec"]["pulsar"]["allowSingleCopy"] = json!(true);
    namespace.apply(&engine.to_string())?;
    // This broker's admin API treats a wrong token as none, so it is first refused when the log starts.
    namespace.wait_engine_reason(ENGINE, "PulsarUnauthorized", TIMEOUT)?;
    namespace.apply_secret("pulsar-operator", &[("token", TOKEN)])?;
    let ready = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
    ensure!(ready["status"]["order"] == "pulsar", "{}", ready["status"]);
    let retention =
        Client::new(ADMIN_URL).get_json(&format!("/admin/v2/persistent/{}/retention", topic(namespace)))?;
    ensure!(retention["retentionTimeInMinutes"] == -1 && retention["retentionSizeInMB"] == -1, "{retention}");
    namespace.apply(&manifests::counters(ENGINE, AGENTS).to_string()).map(drop)
}

fn write_and_kill(namespace: &Namespace) -> Result<()> {
    let first = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    let service = namespace.service_client(ENGINE)?;
    let pace = Duration::from_millis(20);
    let posting = Posting {
        service: &service,
        path: "/increment",
        name: "id",
        clients: 3,
        pace,
        retry_timeout: TIMEOUT,
    };
    let ((), posted) = posting.during(|tally| {
        tally.wait_more(150, TIMEOUT)?;
        namespace.cluster().kill_pulsar()?;
        namespace.cluster().start_pulsar(Tuning::Tests)?;
        tally.wait_more(150, TIMEOUT)
    })?;
    posted.ensure_all_acknowledged()?;

    namespace.wait("a snapshot in the status", TIMEOUT, || {
        Ok(namespace.get_json("decisionengine", ENGINE)?["status"]["snapshots"].get(0).map(drop))
    })?;
    namespace.delete_pod(&first[0].pod)?;
    let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    namespace.wait_equal_digests(&agents, TIMEOUT)?;
    for agent in &agents {
        let count = agent.read_after_barrier("/count")?;
        ensure!(count["count"] == posted.acknowledged.len(), "{} has {count}", agent.pod);
        let is_new = first.iter().all(|old| old.pod != agent.pod);
        ensure!(agent.status()?["snapshots"]["restored"].is_number() == is_new, "{}", agent.status()?);
    }
    // The digests reach the status through the heartbeats topic.
    namespace.wait("equal digests in the status", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["digests"] == "equal" && status["agents"]["summary"] == "3/3", "{status}");
        Ok(Some(()))
    })
}

fn truncate(namespace: &Namespace) -> Result<()> {
    let path = format!("/admin/v2/persistent/{}/truncate", topic(namespace));
    let reply = Client::new(ADMIN_URL).send(&Request { method: "DELETE", path, ..Request::default() })?;
    ensure!(reply.status == 204, "{reply:?}");
    namespace.wait("the loss to be reported", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].to_string();
        ensure!(status.contains("LogReplaced") || status.contains("LogLost"), "{status}");
        Ok(Some(()))
    })
}

fn topic(namespace: &Namespace) -> String {
    format!("public/default/{}", namespace.name())
}
