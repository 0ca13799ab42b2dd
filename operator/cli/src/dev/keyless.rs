//! Says why commands run alone in a class with keys, once for each reason and rule.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_operator::model::reasons::Group;
use decree_wire::key::{KeyRule, KeySource};
use tokio::time::timeout;

use super::agent::Agent;
use super::class::{Class, Statuses};
use super::console::report;
use crate::client::sidecar::status::WithoutKey;
use crate::render::compare::response::hide_credentials;

const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The reasons and rules of one class that have been reported.
#[derive(Default)]
pub(super) struct Reporter(BTreeSet<(String, Option<usize>)>);

impl Reporter {
    pub(super) async fn update(&mut self, class: &Class<'_>, statuses: &Statuses) {
        let Some(concurrency) = &class.launch.settings.extensions.concurrency else { return };
        for (agent, status) in class.agents.iter().zip(statuses) {
            for found in status.iter().flat_map(|status| &status.without_key) {
                if self.0.insert((found.reason.clone(), found.rule)) {
                    let request = describe_request(agent, found.position).await;
                    report(Group::Advice, &explain(found, &concurrency.rules, request.as_deref()));
                }
            }
        }
    }
}

/// `None` if a snapshot has replaced the entry, or the agent does not respond.
async fn describe_request(agent: &Agent, position: u64) -> Option<String> {
    let read = async { agent.connect().await?.entries(Some(position)).await?.next().await };
    let entry = timeout(READ_TIMEOUT, Box::pin(read)).await.ok()?.ok()?;
    Some(hide_credentials(&entry.describe()))
}

fn explain(found: &WithoutKey, rules: &[KeyRule], request: Option<&str>) -> String {
    let source = match found.rule.and_then(|index| rules.get(index)) {
        Some(rule) => format!("\n  rule: {}", describe_rule(rule)),
        None if rules.is_empty() => "\n  key: the attribute partitionkey".to_owned(),
        None => String::new(),
    };
    let request = request.map(|request| format!(": {request}")).unwrap_or_default();
    format!(
        "a command has no key, so it runs alone: {}.\n  position {}{request}{source}",
        found.message, found.position
    )
}

/// Uses the notation of `--replicate` and `--key`.
fn describe_rule(rule: &KeyRule) -> String {
    let key = match &rule.key {
        Some(KeySource::Segment(number)) => format!(", key segment:{number}"),
        Some(KeySource::Header(name)) => format!(", key header:{name}"),
        Some(KeySource::Json(pointer)) => format!(", key json:{pointer}"),
        _ => String::new(),
    };
    format!("{} {}{key}", rule.methods.join(","), rule.path_prefix)
}
