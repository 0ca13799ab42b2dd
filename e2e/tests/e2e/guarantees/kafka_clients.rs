//! Plain Kafka clients can produce commands, consume what sidecars wrote, and see the agents' consumer lag.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::checkers::cloud_events::event_types;
use decree_e2e::client::Request;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::port;
use serde_json::Value;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
const PLAIN_RECORDS: usize = 25;
const QUEUED_COMMANDS: usize = 5;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn plain_kafka_clients_produce_commands_consume_the_log_and_see_the_lag() -> Result<()> {
    TestCluster::of_test()?.in_namespace("kafka", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let agents = namespace.start_recorders(ENGINE, 1)?;
        let agent = &agents[0];
        let topic = namespace.log_topic(ENGINE);

        let sent: Vec<String> = (0..PLAIN_RECORDS).map(|number| format!(r#"{{"plain":{number}}}"#)).collect();
        produce(namespace, &topic, &sent)?;
        let recorded = agent.wait_recorded(PLAIN_RECORDS, TIMEOUT)?;
        let bodies: Vec<&str> = recorded.iter().filter_map(|each| each["body"].as_str()).collect();
        ensure!(bodies == sent, "produced {sent:?}, applied {bodies:?}");
        println!("{PLAIN_RECORDS} records of Kafka's console producer were applied in their order");

        let api = namespace.forward(&agent.pod, port::API)?;
        let request = Request {
            method: "POST",
            path: "/v1/commands".to_owned(),
            headers: vec![
                ("content-type", "application/json".to_owned()),
                ("ce-id", "from-a-sidecar".to_owned()),
                ("ce-type", "test.sale".to_owned()),
            ],
            body: r#"{"by":"sidecar"}"#.to_owned(),
            id: None,
        };
        let reply = api.client().send_with_retries(&request, TIMEOUT).last?;
        ensure!(reply.status == 200, "{reply:?}");
        let position = reply.header("decree-position").context("find a position")?.to_owned();
        let read = consume(namespace, &topic, &position)?;
        for part in [r#"{"by":"sidecar"}"#, "ce_id:from-a-sidecar", "ce_type:test.sale", "ce_specversion:1.0"]
        {
            ensure!(read.contains(part), "{part} is not in the console consumer's output: {read}");
        }
        println!("the console consumer read: {}", read.trim());

        ensure_lag_is_visible(namespace, &topic, &agent.pod)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_cloudevents_sdk_reads_every_record_that_decree_writes() -> Result<()> {
    TestCluster::of_test()?.in_namespace("sdk", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let agents = namespace.start_recorders(ENGINE, 1)?;
        let api = namespace.forward(&agents[0].pod, port::API)?;
        for path in ["/v1/commands", "/v1/barrier"] {
            let request =
                Request { method: "POST", path: path.into(), body: "{}".into(), ..Request::default() };
            let reply = api.client().send_with_retries(&request, TIMEOUT).last?;
            ensure!(reply.status < 300, "{reply:?}");
        }
        let topic = namespace.log_topic(ENGINE);
        let mut types = event_types(namespace.cluster(), &topic)?;
        types.extend(event_types(namespace.cluster(), &format!("{topic}.heartbeats"))?);
        let expected = ["command", "control.barrier", "control.settings", "heartbeat"];
        ensure!(types == expected.map(|kind| format!("dev.decree.{kind}")).into(), "{types:?}");
        Ok(())
    })
}

fn ensure_lag_is_visible(namespace: &Namespace, topic: &str, pod: &str) -> Result<()> {
    let group = format!("decree.{}.{ENGINE}.{pod}", namespace.name());
    let mut records = vec![r#"{"hold_ms":45000}"#.to_owned()];
    records.extend((0..QUEUED_COMMANDS).map(|number| format!(r#"{{"behind":{number}}}"#)));
    produce(namespace, topic, &records)?;
    namespace.wait("a lag in kafka-consumer-groups", TIMEOUT, || match lag(namespace, &group)? {
        lag if lag > QUEUED_COMMANDS as u64 => {
            println!("kafka-consumer-groups sees {group} lag by {lag}");
            Ok(Some(()))
        }
        lag => bail!("{lag}"),
    })?;
    namespace.wait("no lag in kafka-consumer-groups", Duration::from_secs(150), || {
        match lag(namespace, &group)? {
            0 => Ok(Some(())),
            lag => bail!("{lag}"),
        }
    })
}

fn produce(namespace: &Namespace, topic: &str, lines: &[String]) -> Result<()> {
    let input = lines.join("\n") + "\n";
    namespace.cluster().kafka_tool("kafka-console-producer", &["--topic", topic], Some(&input)).map(drop)
}

fn consume(namespace: &Namespace, topic: &str, position: &str) -> Result<String> {
    let arguments = [
        ["--topic", topic],
        ["--partition", "0"],
        ["--offset", position],
        ["--max-messages", "1"],
        ["--timeout-ms", "20000"],
        ["--property", "print.headers=true"],
    ];
    namespace.cluster().kafka_tool("kafka-console-consumer", arguments.as_flattened(), None)
}

/// Reads the LAG column for the only partition.
fn lag(namespace: &Namespace, group: &str) -> Result<u64> {
    let table =
        namespace.cluster().kafka_tool("kafka-consumer-groups", &["--describe", "--group", group], None)?;
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let header =
        rows.find(|row| row.contains(&"LAG")).with_context(|| format!("find a table in {table:?}"))?;
    let column = header.iter().position(|name| *name == "LAG").context("find the column LAG")?;
    let value = rows.find_map(|row| row.get(column).map(|value| (*value).to_owned()));
    let value = value.with_context(|| format!("find a row in {table:?}"))?;
    value.parse().with_context(|| format!("read {} as a lag", Value::from(value)))
}
