//! Replica oracle: reads the engine's topic with Kafka's own tools and derives what replicas must have
//! applied.
//!
//! Records are deduplicated by source and id, and the first one wins. Each application must have received
//! exactly the remaining commands, in order.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use decree_wire::attributes::{RECORD_PREFIX, TYPE_CONTROL_PREFIX, name};
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::fixtures::agents::Agent;

/// Field and header separators passed to the console consumer.
const FIELD_SEPARATOR: &str = "<|>";
const HEADER_SEPARATOR: &str = "<,>";

/// A command record from the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedCommand {
    pub position: u64,
    pub source: Option<String>,
    /// `None` for a plain record, which is never deduplicated.
    pub id: Option<String>,
    pub body: String,
}

/// What replicas of a log must have applied.
#[derive(Debug)]
pub struct Fold {
    /// Deduplicated commands in log order.
    pub commands: Vec<LoggedCommand>,
    /// Number of duplicate records.
    pub duplicates: usize,
}

impl Fold {
    /// Reads a topic from its start to its current end. Records must not contain line breaks.
    pub fn of_topic(cluster: &TestCluster, topic: &str) -> Result<Self> {
        let start = offset(cluster, topic, "earliest")?;
        let end = offset(cluster, topic, "latest")?;
        if start == end {
            return Ok(Self::of_records(Vec::new()));
        }
        let count = (end - start).to_string();
        let part = format!("key.separator={FIELD_SEPARATOR}");
        let header = format!("headers.separator={HEADER_SEPARATOR}");
        let arguments = [
            ["--topic", topic],
            ["--partition", "0"],
            ["--offset", "earliest"],
            ["--max-messages", &count],
            ["--timeout-ms", "30000"],
            ["--property", "print.offset=true"],
            ["--property", "print.headers=true"],
            ["--property", &part],
            ["--property", &header],
        ];
        let text = cluster.kafka_tool("kafka-console-consumer", arguments.as_flattened(), None)?;
        let records = text
            .lines()
            .map(parse_record)
            .collect::<Result<Vec<_>>>()
            .with_context(|| format!("read {topic}"))?;
        ensure!(
            records.len() as u64 == end - start,
            "{topic} has {count} records, {} were read",
            records.len()
        );
        Ok(Self::of_records(records.into_iter().flatten().collect()))
    }

    fn of_records(records: Vec<LoggedCommand>) -> Self {
        let mut seen = BTreeSet::new();
        let all = records.len();
        let commands: Vec<LoggedCommand> = records
            .into_iter()
            .filter(|record| record.id.is_none() || seen.insert((record.source.clone(), record.id.clone())))
            .collect();
        Self { duplicates: all - commands.len(), commands }
    }

    /// Number of deduplicated commands with this id: one regardless of retries, or zero.
    pub fn times(&self, id: &str) -> usize {
        self.commands.iter().filter(|command| command.id.as_deref() == Some(id)).count()
    }

    /// Fails unless the agent's recorder received exactly these commands, in order.
    pub fn ensure_recorded(&self, agent: &Agent) -> Result<()> {
        self.ensure_matches(&agent.recorded()?).with_context(|| format!("compare {} with the log", agent.pod))
    }

    fn ensure_matches(&self, recorded: &[Value]) -> Result<()> {
        for (number, (command, applied)) in self.commands.iter().zip(recorded).enumerate() {
            let same = applied["position"] == command.position
                && command.id.as_deref().is_none_or(|id| applied["id"] == id)
                && applied["body"] == command.body.as_str();
            ensure!(same, "command {number}: expected {command:?}, found {applied}");
        }
        let ordered = self.commands.len();
        let applied = recorded.len();
        ensure!(ordered == applied, "the log has {ordered} commands, {applied} were applied");
        Ok(())
    }
}

/// The offset that `kafka-get-offsets` gives for `earliest` or `latest`.
pub fn offset(cluster: &TestCluster, topic: &str, time: &str) -> Result<u64> {
    let text = cluster.kafka_tool("kafka-get-offsets", &["--topic", topic, "--time", time], None)?;
    let number = text.trim().rsplit(':').next().unwrap_or_default();
    number.parse().with_context(|| format!("read the {time} offset of {topic} in {text:?}"))
}

/// Parses one line of console consumer output. Returns `None` for a control entry.
fn parse_record(line: &str) -> Result<Option<LoggedCommand>> {
    let mut parts = line.splitn(3, FIELD_SEPARATOR);
    let mut part = || parts.next().with_context(|| format!("find three parts in {line:?}"));
    let offset = part()?;
    let headers = part()?;
    let body = part()?;
    let position = offset.trim_start_matches("Offset:").parse();
    let header = |wanted: &str| {
        let wanted = format!("{RECORD_PREFIX}{wanted}:");
        headers.split(HEADER_SEPARATOR).find_map(|header| header.strip_prefix(&wanted)).map(str::to_owned)
    };
    if header(name::TYPE).is_some_and(|kind| kind.starts_with(TYPE_CONTROL_PREFIX)) {
        return Ok(None);
    }
    Ok(Some(LoggedCommand {
        position: position.with_context(|| format!("read an offset in {line:?}"))?,
        source: header(name::SOURCE),
        id: header(name::ID),
        body: body.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fold(lines: &[&str]) -> Fold {
        Fold::of_records(lines.iter().filter_map(|line| parse_record(line).unwrap()).collect())
    }

    const LOG: [&str; 5] = [
        "Offset:0<|>ce_specversion:1.0<,>ce_type:dev.decree.control.settings<|>{}",
        "Offset:1<|>ce_specversion:1.0<,>ce_id:a<,>ce_type:dev.decree.http<|>{\"n\":1}",
        "Offset:2<|>NO_HEADERS<|>{\"n\":2}",
        "Offset:3<|>ce_specversion:1.0<,>ce_id:a<,>ce_type:dev.decree.http<|>{\"n\":1}",
        "Offset:4<|>NO_HEADERS<|>{\"n\":2}",
    ];

    #[test]
    fn records_with_an_id_are_deduplicated_and_plain_records_are_not() {
        let fold = fold(&LOG);
        assert_eq!(fold.commands.iter().map(|each| each.position).collect::<Vec<_>>(), [1, 2, 4]);
        assert_eq!((fold.duplicates, fold.times("a"), fold.times("b")), (1, 1, 0));
    }

    #[test]
    fn missing_or_reordered_commands_do_not_match_the_log() {
        let applied = |position: u64, id: Option<&str>, body: &str| json!({"position": position, "id": id, "body": body});
        let one = applied(1, Some("a"), "{\"n\":1}");
        let two = applied(2, None, "{\"n\":2}");
        let three = applied(4, None, "{\"n\":2}");
        let fold = fold(&LOG);
        fold.ensure_matches(&[one.clone(), two.clone(), three.clone()]).unwrap();
        for wrong in [vec![one.clone(), two.clone()], vec![two, one.clone(), three.clone()], vec![one, three]]
        {
            fold.ensure_matches(&wrong).unwrap_err();
        }
    }
}
