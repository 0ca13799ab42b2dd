//! The gauges that show the state of every engine and group, such as `decree_operator_reason`. They are read at scrape time.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use decree_crds::{ConsensusGroup, DecisionEngine};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::model::reasons::{self, Group};
use crate::model::subscriptions;

/// These say nothing that another condition does not, or are true while all is well.
const SUMMARIES: [&str; 4] = ["Ready", "Quorum", "Reconciling", "Stalled"];

#[derive(Debug, Default)]
pub(super) struct Conditions {
    pub(super) stores: OnceLock<(Store<DecisionEngine>, Store<ConsensusGroup>)>,
    /// The engines with an agent that has never sent a heartbeat. Only that pod's Events show it otherwise.
    unheard: Mutex<BTreeSet<String>>,
}

impl Conditions {
    pub(super) fn set_has_unheard_agent(&self, engine: &DecisionEngine, has_unheard_agent: bool) {
        if has_unheard_agent {
            self.unheard.lock().insert(label(engine));
        } else {
            self.unheard.lock().remove(&label(engine));
        }
    }

    fn engines(&self) -> Vec<Arc<DecisionEngine>> {
        self.stores.get().map(|(engines, _)| engines.state()).unwrap_or_default()
    }

    /// The reasons that are no conditions, each with its engine and whether that is ready.
    fn other_reasons(&self, engines: &[Arc<DecisionEngine>]) -> Vec<(String, String, bool)> {
        let mut unheard = self.unheard.lock();
        unheard.retain(|name| engines.iter().any(|engine| label(engine) == *name));
        let mut reasons = Vec::new();
        for engine in engines {
            let Some(status) = &engine.status else { continue };
            let name = label(engine);
            let is_ready = is_ready(&status.conditions);
            if unheard.contains(&name) {
                reasons.push((name.clone(), "NotHeard".to_owned(), is_ready));
            }
            if agent_count(engine) == 0 {
                reasons.push((name, "NoAgents".to_owned(), is_ready));
            }
        }
        reasons
    }

    /// The conditions of each engine and group, with `NAMESPACE/ENGINE`. A group's conditions count as its engine's.
    fn visit(&self, mut visit: impl FnMut(String, &[Condition])) {
        let mut add = |namespace: Option<String>, name: &str, conditions: &[Condition]| {
            visit(format!("{}/{name}", namespace.unwrap_or_default()), conditions);
        };
        let Some((engines, groups)) = self.stores.get() else { return };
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

fn label(engine: &DecisionEngine) -> String {
    format!("{}/{}", engine.namespace().unwrap_or_default(), engine.name_any())
}

fn agent_count(engine: &DecisionEngine) -> i64 {
    let agents = engine.status.as_ref().and_then(|status| status.agents.as_ref());
    agents.map_or(0, |agents| agents.total.into())
}

fn is_ready(conditions: &[Condition]) -> bool {
    !conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "False")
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
            let is_ready = is_ready(conditions);
            let found = conditions.iter().flat_map(problem_reasons);
            reasons.extend(found.map(|reason| (engine.clone(), reason.to_owned(), is_ready)));
        });
        let engines = self.engines();
        reasons.extend(self.other_reasons(&engines));
        let help = "Pods with the label of a watched engine";
        let mut family = encoder.encode_descriptor("agents", help, None, MetricType::Gauge)?;
        for engine in &engines {
            ConstGauge::new(agent_count(engine))
                .encode(family.encode_family(&[("engine", label(engine))])?)?;
        }
        let help = "Problems and warnings that an engine or its group reports";
        let mut family = encoder.encode_descriptor("condition", help, None, MetricType::Gauge)?;
        for (engine, type_) in types {
            ConstGauge::new(1_i64).encode(family.encode_family(&[("engine", engine), ("type", type_)])?)?;
        }
        let help = "1 for each reason that an engine or its group has, other than normal states";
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
        let status = json!({"engine": {"name": "policy"}, "conditions": conditions, "agents": {"total": 3}});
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
    fn an_engine_without_agents_or_with_an_unheard_one_has_a_reason_until_that_ends() {
        let (engines, mut writer) = store();
        let metrics = Metrics::new();
        metrics.watch_conditions(engines, store().0);
        let has = |text: &str| metrics.text().unwrap().contains(text);
        let mut engine: DecisionEngine = object("policy", &["Ready"]);
        writer.apply_watcher_event(&Event::Apply(engine.clone()));
        assert!(has(r#"decree_operator_agents{engine="shop/policy"} 3"#) && !has("decree_operator_reason{"));
        for is_unheard in [true, false, true] {
            metrics.set_has_unheard_agent(&engine, is_unheard);
            assert_eq!(has(r#"group="NotServing",reason="NotHeard",ready="true"} 1"#), is_unheard);
        }
        writer.apply_watcher_event(&Event::Delete(engine.clone()));
        assert!(!has("shop/policy"));
        for total in [0, 1] {
            engine.status.as_mut().unwrap().agents.as_mut().unwrap().total = total;
            writer.apply_watcher_event(&Event::Apply(engine.clone()));
            assert_eq!(has(r#"group="NotServing",reason="NoAgents",ready="true"} 1"#), total == 0);
            assert!(!has("NotHeard"));
        }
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
