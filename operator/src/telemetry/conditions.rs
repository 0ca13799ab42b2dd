//! `decree_operator_condition`: the problems and warnings of every engine and group, read at scrape time.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::OnceLock;

use decree_crds::{ConsensusGroup, DecisionEngine};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::runtime::reflector::Store;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::model::subscriptions;

/// These say nothing that another condition does not, or are true while all is well.
const SUMMARIES: [&str; 4] = ["Ready", "Quorum", "Reconciling", "Stalled"];

#[derive(Debug, Default)]
pub(super) struct Conditions(pub(super) OnceLock<(Store<DecisionEngine>, Store<ConsensusGroup>)>);

impl Conditions {
    /// Pairs of `NAMESPACE/ENGINE` and a condition type. A group's conditions count as its engine's.
    fn current(&self) -> BTreeSet<(String, String)> {
        let mut current = BTreeSet::new();
        let mut add = |namespace: Option<String>, name: &str, conditions: &[Condition]| {
            let engine = format!("{}/{name}", namespace.unwrap_or_default());
            let present = conditions.iter().filter(|c| match c.type_.as_str() {
                subscriptions::CONDITION => c.status == "False" && c.reason != subscriptions::PAUSED,
                type_ => c.status == "True" && !SUMMARIES.contains(&type_),
            });
            current.extend(present.map(|condition| (engine.clone(), condition.type_.clone())));
        };
        let Some((engines, groups)) = self.0.get() else { return current };
        for engine in engines.state() {
            let Some(status) = &engine.status else { continue };
            add(engine.namespace(), &engine.name_any(), &status.conditions);
        }
        for group in groups.state() {
            let Some(status) = &group.status else { continue };
            let Some(engine) = &status.engine else { continue };
            add(group.namespace(), &engine.name, &status.conditions);
        }
        current
    }
}

impl Collector for Conditions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Problems and warnings that an engine or its group reports";
        let mut family = encoder.encode_descriptor("condition", help, None, MetricType::Gauge)?;
        for (engine, type_) in self.current() {
            ConstGauge::new(1_i64).encode(family.encode_family(&[("engine", engine), ("type", type_)])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::reflector::store;
    use kube::runtime::watcher::Event;
    use serde_json::{Value, json};

    use super::*;
    use crate::telemetry::metrics::Metrics;

    fn object<K: serde::de::DeserializeOwned>(name: &str, types: &[&str]) -> K {
        let condition = |type_| json!({"type": type_, "status": "True", "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let conditions: Vec<Value> = types.iter().map(condition).collect();
        let status = json!({"engine": {"name": "policy"}, "conditions": conditions});
        let metadata = json!({"namespace": "shop", "name": name});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"agents": []}, "status": status}))
            .unwrap()
    }

    #[test]
    fn each_problem_is_one_series_until_it_ends() {
        let (engines, mut engine_writer) = store();
        let (groups, mut group_writer) = store();
        let metrics = Metrics::new();
        metrics.watch_conditions(engines, groups);
        let series = || {
            let text = metrics.text().unwrap();
            text.lines().filter_map(|line| line.strip_prefix("decree_operator_condition")).collect::<String>()
        };
        let mut engine: DecisionEngine =
            object("policy", &["Subscriptions", "Ready", "Diverged", "QuorumLost"]);
        let group: ConsensusGroup = object("raft", &["Stalled", "QuorumLost"]);
        engine_writer.apply_watcher_event(&Event::Apply(engine.clone()));
        group_writer.apply_watcher_event(&Event::Apply(group));
        let lost = r#"{engine="shop/policy",type="QuorumLost"} 1"#;
        assert_eq!(series(), format!(r#"{{engine="shop/policy",type="Diverged"}} 1{lost}"#));
        for (reason, is_problem) in [("Paused", false), ("Stalled", true)] {
            let condition = &mut engine.status.as_mut().unwrap().conditions[0];
            condition.status = "False".into();
            condition.reason = reason.into();
            engine_writer.apply_watcher_event(&Event::Apply(engine.clone()));
            assert_eq!(series().contains("Subscriptions"), is_problem);
        }
        engine_writer.apply_watcher_event(&Event::Delete(engine));
        assert_eq!(series(), lost);
    }
}
