//! The planner's input: the spec, the stored status, the pods and the state that their sidecars report.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::ancestor;
use decree_wire::document::skips::SkipRecord;
use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::member::{Found, Member, Place, Surveyed};
use decree_wire::position::{Incarnation, Position};
use decree_wire::snapshot::Archived;
use k8s_openapi::jiff::Timestamp;

use crate::backend::raft::name::GroupName;
use crate::backend::raft::voter_set::VoterSet;

/// Which pods vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Voting {
    /// The application's pods.
    #[default]
    Pods,
    /// The application's pods, until all dedicated voters have caught up.
    Moving,
    /// The dedicated voters. They replace any other voter.
    Dedicated,
}

/// Everything that the planner knows about a group.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The group's namespace and name, for the commands in condition messages.
    pub name: GroupName,
    /// `spec.voters`.
    pub voters: usize,
    /// Which pods vote.
    pub voting: Voting,
    /// The names of the dedicated voters.
    pub voter_set: VoterSet,
    /// The number of pods that the dedicated voters need.
    pub voter_pods: usize,
    /// `spec.electionTimeout`.
    pub election_timeout: Duration,
    /// The durability for a group that starts now, or that restarts from its decisions topic alone.
    pub durability: Durability,
    /// `status.genesis`.
    pub genesis: Option<Genesis>,
    /// The first member was asked to start the epoch and may have done so.
    pub asked: bool,
    /// The epoch is fenced on the decisions topic, or is about to be, and can never continue.
    pub ending: bool,
    /// `status.members`: the last known members.
    pub remembered: Vec<RecordedMember>,
    /// The epoch that those members belonged to.
    pub remembered_of: Option<Incarnation>,
    /// The PersistentVolumeClaims that still exist for members whose pods are missing, not started or
    /// terminating.
    pub claims: BTreeSet<String>,
    /// Names of the pods that should exist, including those a StatefulSet will re-create. Only populated if
    /// `claims` is not empty.
    pub wanted: BTreeSet<String>,
    /// `status.committed`: the last position known to be committed.
    pub committed: Option<Position>,
    /// The highest position that any agent has reported.
    pub heard: Option<Position>,
    /// When the leader last heard from a member, according to `status.members`. Entries ordered later may be
    /// unknown to the operator.
    pub seen: Option<Timestamp>,
    /// The highest position that an agent is known to have processed.
    pub dealt: Option<Position>,
    /// The epoch whose loss an administrator accepts through the recover annotation.
    pub recover: Option<Incarnation>,
    /// `status.genesis.lost`: the loss that was accepted when this epoch started.
    pub lost: Option<Lost>,
    /// The publish guarantee is exactly-once and the engine has a Kafka cluster.
    pub published_once: bool,
    /// The final state of the decisions topic, once a sidecar has surveyed it for this epoch.
    pub surveyed: Option<Surveyed>,
    /// The survey has been failing for so long that an accepted recovery no longer waits for it.
    pub unread: bool,
    /// The decisions topic of a group that starts now, or `None` if it does not publish.
    pub decisions: Option<DecisionsTopic>,
    /// The copy of the log in S3.
    pub archive: Archive,
    /// The engine's pods and dedicated voters that are not in a terminal phase.
    pub pods: Vec<Pod>,
    /// An unused incarnation id for a new epoch, generated for this round.
    pub fresh: Incarnation,
}

impl Facts {
    /// The last known members, or none if they belong to another epoch.
    pub(crate) fn members_of(&self, genesis: &Genesis) -> &[RecordedMember] {
        let same_epoch =
            self.remembered_of.as_ref().is_none_or(|incarnation| *incarnation == genesis.incarnation);
        if same_epoch { &self.remembered } else { &[] }
    }

    /// The genesis that each responding pod reports.
    pub(crate) fn reported_geneses(&self) -> impl Iterator<Item = &Genesis> {
        self.pods.iter().filter_map(|pod| pod.answer.as_ref()?.genesis.as_ref())
    }

    /// The durability of the next epoch, which is normally inherited. The spec decides again if this epoch is
    /// known only from its topic and is not `Published`, because nothing else of it remains.
    pub(crate) fn durability_after(&self, genesis: &Genesis) -> Durability {
        match genesis.durability {
            Durability::Quorum if genesis.first == MemberId::UNKNOWN => self.durability,
            inherited => inherited,
        }
    }

    /// Whether the pod is one of the first `spec.voters` dedicated voters.
    pub(crate) fn is_wanted_voter(&self, pod: &str) -> bool {
        self.voter_set.ordinal(pod).is_some_and(|ordinal| ordinal < self.voters)
    }

    /// Whether every dedicated voter responds, and could lead.
    pub(crate) fn are_voters_started(&self) -> bool {
        let is_staying_voter = |pod: &&Pod| {
            !pod.ending && self.voter_set.ordinal(&pod.name).is_some_and(|ordinal| ordinal < self.voter_pods)
        };
        self.pods.iter().filter(is_staying_voter).filter(|pod| pod.can_lead()).count() >= self.voter_pods
    }

    /// Whether the pod may start an epoch for which it has no log yet, and so become its only voter.
    pub(crate) fn may_start_epoch(&self, pod: &Pod) -> bool {
        let is_agent = !self.voter_set.contains(&pod.name);
        let is_able_voter = self.is_wanted_voter(&pod.name) && pod.can_lead();
        match self.voting {
            Voting::Pods => is_agent,
            Voting::Moving => is_agent || is_able_voter,
            Voting::Dedicated => is_able_voter,
        }
    }

    /// The skips in this log that any member has stored. The engine's own record may have been deleted with it.
    pub(crate) fn skips(&self, genesis: &Genesis) -> SkipRecord {
        let mut record = SkipRecord::default();
        for response in self.pods.iter().filter_map(|pod| pod.answer.as_ref()) {
            record.merge(&response.skips);
        }
        record.skipped.retain(|place| {
            place.log == *ancestor::epoch_at(&genesis.incarnation, &genesis.ancestors, place.position)
        });
        record.unaffected.retain(&record.skipped);
        record
    }

    /// The highest position known to have been assigned.
    pub(crate) fn last_known_position(&self) -> Position {
        self.committed.max(self.heard).unwrap_or_default()
    }
}

/// A member as recorded in the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedMember {
    /// Member id.
    pub id: MemberId,
    /// Pod name.
    pub pod: String,
    /// Whether the member was a voter.
    pub votes: bool,
    /// The PersistentVolumeClaim of its disk, or `None` if the disk is ephemeral.
    pub claim: Option<String>,
}

/// What is known about a decisions topic before a group starts writing to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecisionsTopic {
    /// Topic name.
    pub topic: String,
    /// Which log the topic holds, or `None` if that is not known yet.
    pub found: Option<Found>,
    /// Whether a lookup is due.
    pub due: bool,
    /// Why the last lookup failed.
    pub why: Option<String>,
}

/// What is known about the copy of a group's log in S3.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Archive {
    /// The engine has no bucket.
    #[default]
    NotConfigured,
    /// No sidecar was asked, or it failed for this reason.
    Unknown(Option<String>),
    /// The bucket holds no log.
    Empty,
    /// The bucket holds this log.
    Found(Archived),
}

/// The positions that were lost when a new epoch replaced the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The first lost position. It may never have held an entry.
    pub from: Position,
    /// The highest position known to have been assigned.
    pub known: Position,
}

/// A pod of the engine.
///
/// A member's disk survives container restarts. Without a claim, it is deleted with the pod.
#[derive(Clone, Debug)]
pub struct Pod {
    /// Pod name.
    pub name: String,
    /// The sidecar's location, once the pod has an IP and a node.
    pub place: Option<Place>,
    /// The pod is terminating.
    pub ending: bool,
    /// The sidecar has started at least once, so its disk may hold data.
    pub begun: bool,
    /// The running pod or its claim predates the ConsensusGroup, so it may hold an epoch that the status does
    /// not record.
    pub elder: bool,
    /// The readiness gate is open.
    pub open: bool,
    /// The PersistentVolumeClaim that holds the sidecar's state, or `None` if the disk is ephemeral.
    pub claim: Option<String>,
    /// The member state that the sidecar reported, or `None` if it did not respond in this round.
    pub answer: Option<Member>,
}

impl Pod {
    /// Whether the sidecar responds, and has the access to the bucket and the topics that a leader needs.
    pub(crate) fn can_lead(&self) -> bool {
        self.answer.as_ref().is_some_and(|response| response.cannot_lead.is_none())
    }
}
