//! Determines which group this agent's disk belongs to: from the disk itself, else from static membership or
//! the operator.

use decree_wire::document::group::{Fixed, Group};
use decree_wire::group;
use decree_wire::heartbeat::Trouble;

use crate::agent::Agent;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::storage::genesis::Genesis;
use crate::runtime::bootstrap::backend::Error;

/// Waits until the disk is assigned to a group and the configuration does not contradict that. Returns the
/// group's configuration, or `None` if the watcher has stopped.
///
/// # Errors
/// With static membership, if this agent is not listed or its disk belongs to another group.
pub(super) async fn wait_for_group(agent: &Agent, seat: &LocalMember) -> Result<Option<Group>, Error> {
    let (mut documents, mut decided) = (agent.documents(), seat.decided());
    loop {
        let document = documents.borrow_and_update().current.clone();
        let _ = decided.borrow_and_update();
        if let Some(group) = document.and_then(|document| document.group.clone()) {
            if let Some(fixed) = &group.fixed {
                join_fixed(seat, fixed).await?;
                return Ok(Some(group));
            }
            let waits = wait_reason(&group, seat.genesis());
            seat.wait(waits.clone());
            match waits {
                None => return Ok(Some(group)),
                Some(Trouble { reason, message }) => {
                    tracing::warn!(reason, message, "waiting to open the Raft log")
                }
            }
        }
        tokio::select! {
            changed = documents.changed() => if changed.is_err() { return Ok(None) },
            changed = decided.changed() => if changed.is_err() { return Ok(None) },
        }
    }
}

async fn join_fixed(seat: &LocalMember, fixed: &Fixed) -> Result<(), Error> {
    if !fixed.members.iter().any(|member| member.pod == seat.pod()) {
        return Err(Error::Stranger(seat.pod().to_owned()));
    }
    let genesis = Genesis { durability: fixed.durability, ..Genesis::fixed(fixed.incarnation.clone()) };
    Ok(seat.decide(genesis).await?)
}

/// Why this disk cannot serve as a member of `group` yet, if there is a reason.
fn wait_reason(group: &Group, own: Option<&Genesis>) -> Option<Trouble> {
    let trouble = |reason: &str, message| Some(Trouble { reason: reason.into(), message });
    let Group { name, genesis, .. } = group;
    match (own, genesis) {
        (None, _) => trouble(
            "WaitingForGroup",
            format!(
                "This agent is waiting for the operator to bootstrap group {name} or add the agent to it. \
                 See the conditions of ConsensusGroup {name}."
            ),
        ),
        // The disk is already in the next epoch, and the configuration lags behind.
        (Some(own), Some(named))
            if own.decided().is_some_and(|own| own.descends_from(&named.incarnation)) =>
        {
            None
        }
        (Some(own), Some(named)) if named.descends_from(&own.incarnation) => trouble(
            "WaitingForRecovery",
            format!(
                "Group {name} lost its quorum and continues as a new incarnation. This agent is waiting for \
                 the operator to reset it so that it can rejoin."
            ),
        ),
        (Some(own), Some(named)) if own.decided().as_ref() != Some(named) => {
            let group::Genesis { incarnation, .. } = named;
            trouble(
                "OtherHistory",
                format!(
                    "This agent's disk holds the log of incarnation {}, but group {name} is at incarnation \
                     {incarnation}. Once you no longer need that log, delete the pod and its volume, if any.",
                    own.incarnation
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
    fn the_disk_decides_and_a_document_that_says_otherwise_is_a_trouble() {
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
            identity: None,
            issuer: None,
            authorities: None,
            gone: Vec::new(),
            ingest: None,
            publish: None,
            fixed: None,
        };
        let reason = |named: Option<&str>, own: Option<&str>| {
            let own = own.map(|own| Genesis::from(genesis(own)));
            wait_reason(&group(named.map(genesis)), own.as_ref()).map(|trouble| trouble.reason)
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
