//! Determines which group this agent's disk belongs to: from the disk itself, else from static membership or
//! the operator.

use decree_wire::document::group::{Fixed, Group};
use decree_wire::group;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;

use crate::agent::Agent;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::storage::genesis::Genesis;
use crate::runtime::bootstrap::backend::Error;

/// Waits until the disk is assigned to a group and the configuration does not contradict that. Returns the
/// group's configuration, or `None` if the watcher has stopped.
///
/// # Errors
/// With static membership, if this agent is not listed or its disk belongs to another group.
pub(super) async fn wait_for_group(agent: &Agent, member: &LocalMember) -> Result<Option<Group>, Error> {
    let mut configs = agent.config_updates();
    let mut assigned = member.assigned();
    loop {
        let config = configs.borrow_and_update().current.clone();
        let _ = assigned.borrow_and_update();
        if let Some(group) = config.and_then(|config| config.group.clone()) {
            if let Some(fixed) = &group.fixed {
                let base = agent.features().document().first_position().unwrap_or_default();
                join_fixed(member, fixed, base).await?;
                return Ok(Some(group));
            }
            let trouble = wait_reason(&group, member.genesis());
            member.set_wait_reason(trouble.clone());
            match trouble {
                None => return Ok(Some(group)),
                Some(Trouble { reason, message }) => {
                    tracing::warn!(reason, detail = message, "waiting to open the Raft log")
                }
            }
        }
        tokio::select! {
            changed = configs.changed() => if changed.is_err() { return Ok(None) },
            changed = assigned.changed() => if changed.is_err() { return Ok(None) },
        }
    }
}

async fn join_fixed(member: &LocalMember, fixed: &Fixed, base: Position) -> Result<(), Error> {
    if !fixed.members.iter().any(|listed| listed.pod == member.pod()) {
        return Err(Error::Stranger(member.pod().to_owned()));
    }
    let genesis = Genesis { base, durability: fixed.durability, ..Genesis::fixed(fixed.incarnation.clone()) };
    Ok(member.assign(genesis).await?)
}

/// Why this disk cannot serve as a member of `group` yet, if there is a reason.
fn wait_reason(group: &Group, stored: Option<&Genesis>) -> Option<Trouble> {
    let trouble = |reason: &str, message| Some(Trouble { reason: reason.into(), message });
    let Group { name, genesis, .. } = group;
    match (stored, genesis) {
        (None, _) => trouble(
            "WaitingForGroup",
            format!(
                "This agent is waiting for the operator to bootstrap group {name} or add the agent to it. \
                 See the conditions of ConsensusGroup {name}."
            ),
        ),
        // The disk is already in the next epoch, and the configuration lags behind.
        (Some(stored), Some(configured))
            if stored.to_wire().is_some_and(|stored| stored.descends_from(&configured.incarnation)) =>
        {
            None
        }
        (Some(stored), Some(configured)) if configured.descends_from(&stored.incarnation) => trouble(
            "WaitingForRecovery",
            format!(
                "Group {name} lost its quorum and continues as a new incarnation. This agent is waiting for \
                 the operator to reset it so that it can rejoin."
            ),
        ),
        (Some(stored), Some(configured)) if stored.to_wire().as_ref() != Some(configured) => {
            let group::Genesis { incarnation, .. } = configured;
            trouble(
                "OtherHistory",
                format!(
                    "This agent's disk holds the log of incarnation {}, but group {name} is at incarnation \
                     {incarnation}. Once you no longer need that log, delete the pod and its volume, if any.",
                    stored.incarnation
                ),
            )
        }
        (Some(_), _) => None,
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::group::{Durability, MemberId};
    use decree_wire::position::{Incarnation, Position};

    use super::*;

    #[test]
    fn a_member_waits_while_its_disk_is_unassigned_or_contradicts_the_configuration() {
        let genesis = |name: &str| group::Genesis {
            incarnation: Incarnation(name.into()),
            base: Position(7),
            first: MemberId(1),
            durability: Durability::Quorum,
            ancestors: Vec::new(),
        };
        let group = |genesis: Option<group::Genesis>| Group {
            name: "g".into(),
            genesis,
            election_timeout_ms: 1000,
            heartbeat_interval_ms: 100,
            ..Group::default()
        };
        let reason = |configured: Option<&str>, stored: Option<&str>| {
            let stored = stored.map(|name| Genesis::from(genesis(name)));
            wait_reason(&group(configured.map(genesis)), stored.as_ref()).map(|trouble| trouble.reason)
        };
        assert_eq!(reason(None, None).as_deref(), Some("WaitingForGroup"));
        assert_eq!(reason(Some("a"), None).as_deref(), Some("WaitingForGroup"), "not yet asked to join");
        assert_eq!((reason(None, Some("a")), reason(Some("a"), Some("a"))), (None, None));
        assert_eq!(reason(Some("b"), Some("a")).as_deref(), Some("OtherHistory"));
        let old = Genesis::from(genesis("a"));
        let new = genesis("a").child(Incarnation("b".into()), MemberId(2), None, Position(0));
        assert_eq!(wait_reason(&group(Some(new.clone())), Some(&old)).unwrap().reason, "WaitingForRecovery");
        assert_eq!(
            wait_reason(&group(Some(genesis("a"))), Some(&new.into())),
            None,
            "the configuration lags"
        );
        let fixed = Genesis::fixed(Incarnation("a".into()));
        assert!(wait_reason(&group(Some(genesis("a"))), Some(&fixed)).is_some());
    }
}
