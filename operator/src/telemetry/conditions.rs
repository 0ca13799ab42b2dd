//! `decree_operator_condition` and `decree_operator_reason`: the problems and warnings of every engine and group, read at scrape time.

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

use crate::model::reasons::{self, Group};
use crate::model::subscriptions;

/// These say nothing that another condition does not, or are true while all is well.
const SUMMARIES: [&str; 4] = ["Ready", "Quorum", "Reconciling", "Stalled"];

#[derive(Debug, Default)]
pub(super) struct Conditions(pub(super) OnceLock<(Store<DecisionEngine>, Store<ConsensusGroup>)>);

impl Conditions {
    /// The conditions of each engine and group, with `NAMESPACE/ENGINE`. A group's conditions count as its engine's.
    fn visit(&self, mut visit: impl FnMut(String, &[Condition])) {
        let mut add = |namespace: Option<String>, name: &str, conditions: &[Condition]| {
            visit(format!("{}/{name}", namespace.unwrap_or_default()), conditions);
        };
        let Some((engines, groups)) = self.0.get() else { return };
        for engine in engines.state() {
            let Some(status) = &engine.status else { continue };
            add(engine.namespace(), &engine.name_any(), &status.conditions);
        }
        for group in groups.state() {
            let Some(status) = &group.status else { continue };
            let Some(engine) = &status.engine else { continue };
            add(group.namespace(), &engine.name, &status.conditions);
        }
    }
}

fn is_problem(condition: &Condition) -> bool {
    match condition.type_.as_str() {
        subscriptions::CONDITION => condition.status == "False" && condition.reason != subscriptions::PAUSED,
        type_ => condition.status == "True" && !SUMMARIES.contains(&type_),
    }
}

fn problem_reasons(condition: &Condition) -> Vec<&str> {
    let Condition { type_, status, reason, message, .. } = condition;
    // Why a group has no quorum is not always a condition of its own.
    if is_problem(condition) || (type_ == "Quorum" && status != "True") {
        reasons::in_condition(type_, reason, message).into_iter().map(|(reason, _)| reason).collect()
    } else {
        Vec::new()
    }
}

impl Collector for Conditions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut types = BTreeSet::new();
        let mut reasons = BTreeSet::new();
        self.visit(|engine, conditions| {
            let problems = conditions.iter().filter(|condition| is_problem(condition));
            types.extend(problems.map(|condition| (engine.clone(), condition.type_.clone())));
            let is_ready =
                !conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "False");
            let found = conditions.iter().flat_map(problem_reasons);
            reasons.extend(found.map(|reason| (engine.clone(), reason.to_owned(), is_ready)));
        });
        let help = "Problems and warnings that an engine or its group reports";
        let mut family = encoder.encode_descriptor("condition", help, None, MetricType::Gauge)?;
        for (engine, type_) in types {
            ConstGauge::new(1_i64).encode(family.encode_family(&[("engine", engine), ("type", type_)])?)?;
        }
        let help = "1 for each reason in the conditions of an engine or its group, other than normal states";
        let mut family = encoder.encode_descriptor("reason", help, None, MetricType::Gauge)?;
        for (engine, reason, is_ready) in reasons {
            let Some(group) = Group::of(&reason) else { continue };
            let ready = if is_ready { "true" } else { "false" };
            let labels =
                [("engine", engine.as_str()), ("group", group.name()), ("reason", &reason), ("ready", ready)];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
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
    fn each_reason_of_a_problem_is_one_series_with_its_group() {
        let (engines, mut writer) = store();
        let metrics = Metrics::new();
        metrics.watch_conditions(engines, store().0);
        let mut engine: DecisionEngine = object("policy", &["DataAtRisk", "Quorum", "Paced", "Ready"]);
        let conditions = &mut engine.status.as_mut().unwrap().conditions;
        conditions[0].message = "LogDamaged: one\nMembersRefused: two".into();
        conditions[1].status = "False".into();
        conditions[1].reason = "NoMembers".into();
        conditions[2].reason = "Paced".into();
        writer.apply_watcher_event(&Event::Apply(engine.clone()));
        let text = metrics.text().unwrap();
        let series = text
            .lines()
            .filter_map(|line| line.strip_prefix(r#"decree_operator_reason{engine="shop/policy","#));
        let expected = [
            r#"group="DataAtRisk",reason="LogDamaged",ready="true"} 1"#,
            r#"group="DataAtRisk",reason="MembersRefused",ready="true"} 1"#,
            r#"group="NotServing",reason="NoMembers",ready="true"} 1"#,
        ];
        assert_eq!(series.collect::<Vec<_>>(), expected);
        engine.status.as_mut().unwrap().conditions[3].status = "False".into();
        writer.apply_watcher_event(&Event::Apply(engine.clone()));
        assert_eq!(metrics.text().unwrap().matches(r#"ready="false""#).count(), 3);
        writer.apply_watcher_event(&Event::Delete(engine));
        assert!(!metrics.text().unwrap().contains("decree_operator_reason{"));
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
