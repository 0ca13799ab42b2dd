//! Checks that an engine's group is bound to it and ready, and that the group's log belongs to it. No I/O.

use decree_crds::ConsensusGroup;
use decree_wire::ancestor;
use decree_wire::settings::Settings;
use kube::ResourceExt;

use crate::backend::log::Scan;
use crate::controller::engine::bound_group::GroupView;
use crate::model::conditions::Problem;
use crate::model::spec::Engine;

/// The state of the group from the engine's point of view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The group is missing or cannot be used.
    Refused(Problem),
    /// The group is bound to the engine, but has no members yet or no leader.
    Unled,
    /// The first settings entry is not known yet. Scan from this position, or from the start.
    Reading(Option<u64>),
    /// The log has no settings entry.
    Unsettled,
    /// The position and content of the log's first settings entry.
    Settled(u64, Box<Settings>),
}

/// Classifies the named group.
pub(crate) fn classify(engine: &Engine, cluster: &str, name: &str, view: &GroupView) -> Verdict {
    let Some(object) = &view.object else {
        return Verdict::Refused(Problem::transient(
            "GroupMissing",
            format!(
                "ConsensusGroup {name}, named in spec.consensusGroup, does not exist. Create it in namespace \
                 {}.",
                engine.name.namespace
            ),
        ));
    };
    if let Some(problem) = unbound(engine, name, object).or_else(|| not_ready(object)) {
        return Verdict::Refused(problem);
    }
    if view.begun.is_none() || view.leader.is_none() {
        return Verdict::Unled;
    }
    // A recovery from S3 may have brought the log from another cluster.
    let recovered = view.begun.iter().any(|genesis| ancestor::last(&genesis.ancestors).is_some());
    match &view.first {
        None => Verdict::Reading(None),
        Some(Scan::Unfinished { next, .. }) => Verdict::Reading(Some(*next)),
        Some(Scan::None { .. }) => Verdict::Unsettled,
        Some(Scan::Unreadable(error)) => Verdict::Refused(Problem::needs_action(
            "SettingsUnreadable",
            format!(
                "Cannot parse the settings entry in the log of group {name}: {error}. Upgrade the operator."
            ),
        )),
        Some(Scan::Settings { position, settings })
            if settings.engine == engine.name && (recovered || settings.cluster == cluster) =>
        {
            Verdict::Settled(*position, settings.clone())
        }
        Some(Scan::Settings { settings, .. }) => Verdict::Refused(Problem::needs_action(
            "GroupInUse",
            format!(
                "The log of group {name} belongs to engine {} on the cluster with kube-system UID {}. Create \
                 a new engine with a different ConsensusGroup.",
                settings.engine, settings.cluster
            ),
        )),
    }
}

/// Reports a problem unless the group is bound to this engine. A group serves only one engine.
fn unbound(engine: &Engine, name: &str, group: &ConsensusGroup) -> Option<Problem> {
    let bound = group.status.as_ref().and_then(|status| status.engine.as_ref());
    match bound {
        Some(bound) if bound.uid == engine.uid => None,
        Some(bound) if bound.name != engine.name.name => Some(Problem::needs_action(
            "GroupInUse",
            format!(
                "ConsensusGroup {name} is bound to engine {}, and a group serves only one engine. Create \
                 another group and a new engine that references it.",
                bound.name
            ),
        )),
        // The group is unbound, or still bound to an earlier engine with the same name.
        Some(_) | None => Some(Problem::transient(
            "GroupNotBound",
            format!(
                "ConsensusGroup {name} is not bound to this engine yet. If this persists, check its \
                 conditions: kubectl -n {} describe consensusgroup {name}",
                engine.name.namespace
            ),
        )),
    }
}

fn not_ready(group: &ConsensusGroup) -> Option<Problem> {
    let ready = group.status.iter().flat_map(|status| &status.conditions).find(|c| c.type_ == "Ready")?;
    (ready.status != "True").then(|| {
        Problem::transient(
            "GroupNotReady",
            format!("ConsensusGroup {} is not ready ({}): {}", group.name_any(), ready.reason, ready.message),
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use decree_wire::document::{Document, FILE};
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::{Value, json};

    use super::super::tests::{action_names, fetched};
    use super::super::{Action, Plan, plan};
    use super::*;
    use crate::backend::raft::client::Agent;
    use crate::backend::raft::genesis;
    use crate::controller::engine::observed::Fetched;
    use crate::kubernetes::pods::example as pod;
    use crate::model::spec::{Backend, example};
    use crate::remediation::detector::leader_poll;

    fn engine() -> Engine {
        Engine { order: Backend::Group("policy".into()), ..example() }
    }

    fn group_status(uid: &str, members: bool) -> Value {
        let members = if members { json!([{"id": "000000000000001f", "pod": "opa-0"}]) } else { json!([]) };
        json!({
            "engine": {"name": if uid == "engine-uid" { "policy" } else { "other" }, "uid": uid},
            "genesis": {"incarnation": "one", "base": 0, "first": "000000000000001f", "durability": "Quorum"},
            "members": members,
        })
    }

    /// Observed state with this group status and settings scan.
    fn observed(status: Option<Value>, first: Option<Scan>) -> Fetched {
        let group = status.map(|status| {
            let group = json!({"apiVersion": "decree.dev/v1alpha1", "kind": "ConsensusGroup",
                "metadata": {"name": "policy", "namespace": "shop"}, "spec": {}, "status": status});
            Arc::new(serde_json::from_value::<ConsensusGroup>(group).unwrap())
        });
        let status = group.as_ref().and_then(|group| group.status.clone()).unwrap_or_default();
        let genesis = status.genesis.as_ref().map(|genesis| genesis::from_status(genesis).unwrap());
        let started = if status.members.is_empty() { None } else { genesis.clone() };
        let leader = started.as_ref().map(|_| Agent {
            namespace: "shop".into(),
            engine: "policy".into(),
            pod: "opa-0".into(),
            uid: "u".into(),
            address: "10.0.0.1:7073".into(),
        });
        let issuer = "decree-webhook.decree.svc:443".into();
        let view = GroupView {
            object: group,
            decided: genesis,
            begun: started,
            leader,
            first,
            issuer,
            ..GroupView::default()
        };
        Fetched { group: Some(view), ..fetched(None) }
    }

    fn planned(status: Option<Value>, first: Option<Scan>) -> Plan {
        plan(&engine(), &observed(status, first))
    }

    #[test]
    fn deleted_pods_are_listed_in_the_secret_across_operator_restarts() {
        let pods = |names: &[&str]| names.iter().map(|name| Arc::new(pod(name, true))).collect::<Vec<_>>();
        let plan_for = |names: &[&str], secret: Option<Secret>| {
            let status = Some(group_status("engine-uid", true));
            plan(&engine(), &Fetched { pods: pods(names), secret, ..observed(status, None) })
        };
        let written = |plan: &Plan| match plan.actions.first() {
            Some(Action::ApplySecret(secret)) => Some(secret.as_ref().clone()),
            _ => None,
        };
        let gone = |secret: &Secret| {
            let document = Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
            document.group.unwrap().gone
        };
        let first = written(&plan_for(&["a", "b"], None)).unwrap();
        assert_eq!(gone(&first), Vec::<String>::new());
        assert_eq!(written(&plan_for(&["a", "b"], Some(first.clone()))), None, "nothing has changed");
        let second = written(&plan_for(&["b", "c"], Some(first))).unwrap();
        assert_eq!(gone(&second), ["uid-a"]);
        assert_eq!(written(&plan_for(&["b", "c"], Some(second))), None);
    }

    fn reason(plan: &Plan) -> Option<&'static str> {
        plan.problems.first().map(|problem| problem.reason)
    }

    #[test]
    fn an_engine_without_a_usable_group_gets_its_secret_and_reports_why() {
        let missing = planned(None, None);
        assert_eq!(action_names(&missing), ["secret", "service"]);
        assert_eq!(reason(&missing), Some("GroupMissing"));
        assert!(missing.problems[0].message.contains("Create it in namespace shop."));
        let unbound = planned(Some(json!({})), None);
        assert_eq!(reason(&unbound), Some("GroupNotBound"));
        assert!(unbound.problems[0].message.ends_with("kubectl -n shop describe consensusgroup policy"));
        let taken = planned(Some(group_status("another", true)), None);
        assert_eq!(reason(&taken), Some("GroupInUse"));
        assert!(taken.leader.is_none(), "its leader gets no requests");
    }

    #[test]
    fn a_group_without_members_is_not_a_problem() {
        let empty = planned(Some(group_status("engine-uid", false)), None);
        assert!(empty.problems.is_empty() && empty.waiting.is_none(), "{empty:?}");
        assert_eq!(action_names(&empty), ["secret", "service"]);
        assert_eq!(empty.log, None);
    }

    #[test]
    fn the_heartbeat_interval_is_at_least_the_leader_poll_interval() {
        let interval = |heartbeat| {
            let engine = Engine { heartbeat, ..engine() };
            plan(&engine, &observed(None, None)).follow.unwrap().interval
        };
        let slow = Duration::from_secs(5);
        assert_eq!(
            [interval(Duration::from_millis(200)), interval(slow)],
            [leader_poll::POLL_INTERVAL, slow]
        );
    }

    #[test]
    fn a_log_gets_its_settings_once_the_group_has_a_leader() {
        let status = || Some(group_status("engine-uid", true));
        assert_eq!(action_names(&planned(status(), None)), ["secret", "service", "find"]);
        let unsettled = planned(status(), Some(Scan::None { next: 3 }));
        assert_eq!(action_names(&unsettled), ["secret", "service", "settings"]);
        let first = || Scan::Settings { position: 3, settings: Box::new(engine().settings("cluster")) };
        let settled = planned(status(), Some(first()));
        assert_eq!(action_names(&settled), ["secret", "service"]);
        let log = settled.log.unwrap();
        assert_eq!((log.incarnation.as_str(), log.settings.unwrap().position), ("one", 3));
        let foreign = Scan::Settings { position: 3, settings: Box::new(engine().settings("another")) };
        assert_eq!(reason(&planned(status(), Some(foreign))), Some("GroupInUse"));
    }
}
