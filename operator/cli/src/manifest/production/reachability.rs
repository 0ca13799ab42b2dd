//! Finds the connections that agents and dedicated voters need, and that NetworkPolicies do not allow.

use std::collections::BTreeSet;

use serde_json::Value;

use super::connections::{self, Connection, UNVERIFIED};
use super::policy::{Direction, End, Peer, Pods, Verdict};
use super::scope::Scope;
use crate::render::finding::Finding;

/// A connection that is not known to be allowed.
pub(crate) struct Gap {
    /// The direction in which a policy needs [`Self::rule`].
    pub(crate) direction: Direction,
    pub(crate) rule: Value,
    /// The connection, as in `class app to the API server on port 443`.
    pub(crate) description: String,
    /// Whether the dedicated voters need the connection. Otherwise the agents do.
    pub(crate) is_for_voters: bool,
    /// Whether the rule belongs in a policy for those pods, and overrides no choice of addresses.
    pub(crate) can_be_added: bool,
    pub(super) finding: Finding,
}

pub(super) fn gaps(scope: &Scope<'_>) -> Vec<Gap> {
    let mut gaps: Vec<Gap> = Vec::new();
    for class in &scope.classes {
        let needed = connections::needed_by(class.agent, scope);
        for workload in &class.workloads {
            let agents = connections::agents(scope, class, workload);
            let name = format!("class {}", class.agent.class);
            gaps.extend(needed.iter().filter_map(|connection| gap(scope, &agents, &name, connection)));
        }
    }
    if let Some(dedicated) = &scope.voters {
        let voters = connections::voters(scope);
        for connection in connections::needed_by_voters(dedicated, scope) {
            let found = gap(scope, &voters, connections::VOTERS, &connection);
            gaps.extend(found.map(|gap| Gap { is_for_voters: true, ..gap }));
        }
    }
    let mut messages = BTreeSet::new();
    gaps.retain(|gap| messages.insert(gap.finding.message.clone()));
    gaps
}

/// Evaluates the end of `members`, and then the peer's if it is known.
fn gap(scope: &Scope<'_>, members: &Pods, name: &str, connection: &Connection) -> Option<Gap> {
    let ports: Vec<_> = connection.ports.iter().map(i64::to_string).collect();
    let (from, to) = match connection.direction {
        Direction::Ingress => (connection.peer_name.as_str(), name),
        Direction::Egress => (name, connection.peer_name.as_str()),
    };
    let description = format!("{from} to {to} on port {}", ports.join(" or "));
    let own_end = End { pods: members, direction: connection.direction, peer: &connection.peer };
    if let Some(gap) = evaluate(scope, &own_end, connection, &description) {
        return Some(gap);
    }
    let Peer::Pods(pods) = &connection.peer else { return None };
    // The other agents and voters are evaluated in their turn.
    if connections::are_members(scope, pods) {
        return None;
    }
    let other_end =
        End { pods, direction: connection.direction.opposite(), peer: &Peer::Pods(members.clone()) };
    evaluate(scope, &other_end, connection, &description).map(|gap| Gap { can_be_added: false, ..gap })
}

fn evaluate(scope: &Scope<'_>, end: &End<'_>, connection: &Connection, description: &str) -> Option<Gap> {
    let policies = scope.policies(end.pods, end.direction);
    let policy = format!("NetworkPolicy {}/{}", end.pods.namespace, policies.first()?.name());
    let by_port = |port: &i64| policies.iter().map(|policy| end.verdict(policy, *port)).max();
    let verdicts: Vec<Verdict> = connection.ports.iter().filter_map(by_port).collect();
    if verdicts.iter().all(|verdict| *verdict == Verdict::Allowed) {
        return None;
    }
    let direction = end.direction;
    let rule = end.rule(&connection.ports);
    let consequence = connection.purpose.consequence;
    let addition = format!("this rule to the policy's {}: {rule}", direction.field());
    let is_needed = connection.purpose.reason != UNVERIFIED;
    let finding = if is_needed && verdicts.iter().all(|verdict| *verdict == Verdict::Blocked) {
        let message = format!("{policy} blocks connections from {description}, so {consequence}.");
        Finding::failure(connection.purpose.reason, message, format!("Add {addition}"))
    } else {
        let message = format!(
            "Cannot tell whether {policy} allows connections from {description}. If not, {consequence}."
        );
        let doubt = match end.peer {
            Peer::Dns => "Check that the policy matches your DNS server, which may be a cache on the node",
            Peer::ApiServer(_) | Peer::Node => {
                "Check the port, and whether your network plugin matches it by address"
            }
            _ if !is_needed => "Accept this if the pods do not use it",
            _ => "Check the peer's address and the port that it listens on",
        };
        Finding::warning(UNVERIFIED, message, format!("{doubt}, or add {addition}"))
    };
    let overrides_choice =
        !matches!(end.peer, Peer::Pods(_) | Peer::Dns) && verdicts.contains(&Verdict::Unknown);
    let can_be_added = is_needed && !overrides_choice;
    Some(Gap {
        direction,
        rule,
        description: description.to_owned(),
        is_for_voters: false,
        can_be_added,
        finding,
    })
}
