//! Step 1: fetches the group, the engines that reference it, the bound engine's pods and their sidecars'
//! member state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::group::status::EngineStatus;
use decree_crds::{ConsensusGroup, DecisionEngine, labels};
use decree_wire::member::{Member, path};
use decree_wire::position::{EngineName, Incarnation, Position};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use tokio::time::timeout;

use super::voters::observed::Observed;
use super::{archive, binding, expected_pods};
use crate::backend::raft::client::{Agent, PeerClient};
use crate::backend::raft::facts::{Archive, DecisionsTopic};
use crate::backend::raft::name::GroupName;
use crate::backend::raft::pod::{QueriedPod, agent, claim, has_started};
use crate::backend::raft::topics;
use crate::backend::raft::voter_set::VoterSet;
use crate::controller::api::{self, REQUEST_TIMEOUT};
use crate::controller::cache::groups::Survey;
use crate::controller::context::Context;
use crate::kubernetes::pods;

/// Timeout for one member state query. A hung sidecar must not delay its own replacement.
const MEMBER_QUERY_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum number of concurrent queries.
const MAX_CONCURRENT_QUERIES: usize = 32;
/// More pods than this are listed instead of read one by one. A round removes one member, so a scale-down would
/// otherwise cost the square of its pods in requests.
const MAX_POD_READS: usize = 2;
/// A leader that has heard from a quorum this recently goes on to remove the learners of a scale-down.
const RECENT_QUORUM_MS: u64 = 2000;

/// The observed state of a group.
#[derive(Debug)]
pub struct Fetched {
    /// The ConsensusGroup, at least as new as the operator's last write.
    pub object: ConsensusGroup,
    /// The engine that the group is bound to, or should be bound to.
    pub engine: Option<EngineStatus>,
    /// Whether that engine has a Kafka cluster.
    pub kafka: bool,
    /// That engine's injected pods and dedicated voters that are not in a terminal phase.
    pub pods: Vec<QueriedPod>,
    /// The other objects of the dedicated voters.
    pub voters: Observed,
    /// The claims that still exist for known members whose pods are missing, not started or terminating.
    pub claims: BTreeSet<String>,
    /// Names of the pods that should exist. Only populated if `claims` is not empty.
    pub wanted: BTreeSet<String>,
    /// Claims of unresponsive pods that are older than the group. Only populated until the group may have
    /// started.
    pub elders: BTreeSet<String>,
    /// The highest position that any agent has reported.
    pub heard: Option<Position>,
    /// The highest position that an agent is known to have processed.
    pub dealt: Option<Position>,
    /// What is known about the entries that this epoch left on the decisions topic.
    pub survey: Survey,
    /// The decisions topic and, before the group starts, what it holds.
    pub decisions: Option<DecisionsTopic>,
    /// The copy of the log in S3. Only looked up while the group has no leader.
    pub archive: Archive,
    /// An unused incarnation id for a new epoch.
    pub fresh: Incarnation,
}

impl Fetched {
    /// How to reach the sidecar of the named pod.
    pub fn agent(&self, pod: &str) -> Option<&Agent> {
        self.pod(pod)?.agent.as_ref()
    }

    /// Looks up a pod by name.
    pub fn pod(&self, pod: &str) -> Option<&QueriedPod> {
        self.pods.iter().find(|queried| queried.pod.name_any() == pod)
    }
}

/// Why the group's state could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An API request failed.
    #[error("read group {0}")]
    Api(GroupName, #[source] kube::Error),
    /// An API request timed out.
    #[error("read group {0}: no response from the API server within {REQUEST_TIMEOUT:?}")]
    Late(GroupName),
    /// A watch ended.
    #[error("wait for the watches of groups, engines and pods")]
    Watch,
}

/// Fetches the group's state. Returns `None` if the group has been deleted or is being deleted.
///
/// # Errors
/// If the API server cannot be read. An unresponsive sidecar is not an error.
pub async fn fetch(name: &GroupName, context: &Context) -> Result<Option<Fetched>, Error> {
    if !context.stores.wait_until_synced().await {
        return Err(Error::Watch);
    }
    let object = group(name, context).await?;
    let Some(object) = object.filter(|object| object.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let referencing = referencing_engines(name, context);
    let status = object.status.as_ref();
    let bound = status.and_then(|status| status.engine.as_ref());
    let started = status.and_then(|status| status.genesis.as_ref()).is_some_and(|genesis| genesis.asked > 0);
    let engine = binding::select_engine(bound, started, &referencing);
    let is_bound = |object: &&Arc<DecisionEngine>| {
        engine.as_ref().is_some_and(|engine| object.uid().is_some_and(|uid| uid == engine.uid))
    };
    let kafka = referencing.iter().find(is_bound).is_some_and(|engine| engine.spec.kafka.is_some());
    let pods = match &engine {
        Some(engine) => engine_pods(name, &object, engine, context).await?,
        None => vec![],
    };
    let (claims, wanted) = claims_and_wanted(name, &object, &pods, context).await?;
    let older_claims = older_claims(name, &object, &pods, context).await?;
    let (highest, processed) =
        engine.as_ref().map(|engine| known_positions(name, engine, context)).unwrap_or_default();
    let fresh = Incarnation(uuid::Uuid::new_v4().to_string());
    let survey = survey(name, &object, context);
    let decisions = engine.as_ref().and_then(|engine| {
        if !kafka {
            return None;
        }
        let engine = EngineName { namespace: name.namespace.clone(), name: engine.name.clone() };
        let (topic, _) = topics::decisions(&engine, &object.spec, None)?;
        let uid = object.uid().unwrap_or_default();
        Some(context.group_cache().decisions(name, (&uid, topic), Instant::now()))
    });
    let archive = match referencing.iter().find(is_bound).is_some_and(|engine| engine.spec.has_bucket()) {
        true => archive::look_up(&pods, &context.calls).await,
        false => Archive::NotConfigured,
    };
    let voters = Observed::of(referencing.iter().find(is_bound), &context.stores);
    Ok(Some(Fetched {
        object,
        engine,
        kafka,
        pods,
        voters,
        claims,
        wanted,
        elders: older_claims,
        heard: highest,
        dealt: processed,
        survey,
        decisions,
        archive,
        fresh,
    }))
}

fn survey(name: &GroupName, object: &ConsensusGroup, context: &Context) -> Survey {
    let genesis = object.status.as_ref().and_then(|status| status.genesis.as_ref());
    let epoch = genesis.map(|genesis| Incarnation(genesis.incarnation.clone()));
    epoch.map(|epoch| context.group_cache().survey(name, &epoch, Instant::now())).unwrap_or_default()
}

/// The surviving claims of members whose pods are missing, not started or terminating. A replacement pod may
/// reuse these disks. If there are any, also returns the pods that should exist.
async fn claims_and_wanted(
    name: &GroupName,
    object: &ConsensusGroup,
    pods: &[QueriedPod],
    context: &Context,
) -> Result<(BTreeSet<String>, BTreeSet<String>), Error> {
    let runs = |pod: &Pod| has_started(pod) && !pods::is_terminating(pod);
    let runs = |pod: &str| pods.iter().any(|queried| queried.pod.name_any() == pod && runs(&queried.pod));
    let members = object.status.iter().flat_map(|status| &status.members);
    let absent: Vec<_> = members.filter(|member| member.claim.is_some() && !runs(&member.pod)).collect();
    if absent.is_empty() {
        return Ok(Default::default());
    }
    let wanted = wanted(name, object, pods, context).await?;
    let mut kept = BTreeSet::new();
    for member in absent {
        let Some(claim) = &member.claim else { continue };
        // A claim that is being deleted disappears as soon as its pod does.
        if is_scaled_away(&member.pod, &wanted, pods)
            || volume(name, claim, context).await?.is_some_and(|found| found.deletion_timestamp.is_none())
        {
            kept.insert(claim.clone());
        }
    }
    Ok(if kept.is_empty() { Default::default() } else { (kept, wanted) })
}

/// Whether a working leader has no voter in `pod`, and no pod of that name is expected.
///
/// Such a member is removed whether or not its claim exists, so the claim is not read again in each round of a scale-down.
/// It is assumed to exist, which can only delay a recovery until the next round.
fn is_scaled_away(pod: &str, wanted: &BTreeSet<String>, pods: &[QueriedPod]) -> bool {
    let responses = pods.iter().filter_map(|queried| queried.answer.as_ref());
    let Some(leader) = responses.filter(|member| member.leads.is_some()).max_by_key(|member| member.term)
    else {
        return false;
    };
    let Some((progress, membership)) = leader.leads.as_ref().zip(leader.membership.as_ref()) else {
        return false;
    };
    let has_quorum = progress.quorum_seen_ms.is_some_and(|ago| ago <= RECENT_QUORUM_MS);
    let mut voters = membership.voters.iter().flatten().filter_map(|id| membership.members.get(id));
    has_quorum && !wanted.is_empty() && !wanted.contains(pod) && voters.all(|place| place.pod != pod)
}

/// The pods that should exist, according to a fresh read of their StatefulSets. A scale-down is written there
/// before any pod is deleted.
async fn wanted(
    name: &GroupName,
    object: &ConsensusGroup,
    pods: &[QueriedPod],
    context: &Context,
) -> Result<BTreeSet<String>, Error> {
    let members = object.status.iter().flat_map(|status| &status.members).map(|member| member.pod.as_str());
    let pods: Vec<&Pod> = pods.iter().map(|queried| queried.pod.as_ref()).collect();
    let owners = expected_pods::stateful_sets(&pods, members);
    let api = Api::<StatefulSet>::namespaced(context.client.clone(), &name.namespace);
    let mut sets = BTreeMap::new();
    for set in owners.values().flatten().collect::<BTreeSet<_>>() {
        sets.extend(read(name, api.get_opt(set)).await?.map(|found| (set.clone(), found)));
    }
    Ok(expected_pods::wanted(&owners, &sets))
}

/// Claims of unresponsive pods that predate the group. Volumes and their log can survive the deletion and
/// re-creation of a group, in which case the pods are newer than the group but their claims are older.
async fn older_claims(
    name: &GroupName,
    object: &ConsensusGroup,
    pods: &[QueriedPod],
    context: &Context,
) -> Result<BTreeSet<String>, Error> {
    let genesis = object.status.as_ref().and_then(|status| status.genesis.as_ref());
    if genesis.is_some_and(|genesis| genesis.asked > 0) {
        return Ok(BTreeSet::new());
    }
    let unresponsive = pods.iter().filter(|queried| queried.answer.is_none());
    let unresponsive = unresponsive.filter_map(|queried| claim(&queried.pod));
    let mut older_claims = BTreeSet::new();
    for claim in unresponsive.collect::<BTreeSet<_>>() {
        let found = volume(name, &claim, context).await?;
        // Creation timestamps have one-second resolution. A claim from the same second counts as created with
        // the group.
        if found.is_some_and(|found| found.creation_timestamp < object.metadata.creation_timestamp) {
            older_claims.insert(claim);
        }
    }
    Ok(older_claims)
}

/// The metadata of a PersistentVolumeClaim, if it exists.
async fn volume(name: &GroupName, claim: &str, context: &Context) -> Result<Option<ObjectMeta>, Error> {
    let api = Api::<PersistentVolumeClaim>::namespaced(context.client.clone(), &name.namespace);
    Ok(read(name, api.get_metadata_opt(claim)).await?.map(|found| found.metadata))
}

/// The highest known position and the highest processed position, from heartbeats and the engine's status.
fn known_positions(
    name: &GroupName,
    engine: &EngineStatus,
    context: &Context,
) -> (Option<Position>, Option<Position>) {
    let engine = EngineName { namespace: name.namespace.clone(), name: engine.name.clone() };
    let view = context.heartbeats.peek(&engine, Instant::now());
    let heartbeats = || view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    let processed = heartbeats().filter_map(|heartbeat| heartbeat.position).max();
    let head = heartbeats().filter_map(|heartbeat| heartbeat.head).max();
    let object = context.stores.engines.get(&ObjectRef::new(&engine.name).within(&engine.namespace));
    let status = object.as_ref().and_then(|object| object.status.as_ref());
    let position = |number: i64| u64::try_from(number).ok().map(Position);
    let slowest = status.and_then(|status| position(status.agents.as_ref()?.slowest.as_ref()?.position));
    let processed = processed.max(slowest);
    (head.max(processed).max(status.and_then(|status| position(status.head?))), processed)
}

/// Reads the group from the watch cache, or from the API server if the cache is behind our last write. The
/// steady state makes no requests.
async fn group(name: &GroupName, context: &Context) -> Result<Option<ConsensusGroup>, Error> {
    let is_current = |version: &str| context.group_cache().is_current(name, version);
    match api::cached(&context.stores.groups, &name.namespace, &name.name, is_current) {
        None => read_group(name, context).await,
        cached => Ok(cached),
    }
}

/// Reads the group from the API server.
///
/// # Errors
/// If the request fails or times out.
pub(crate) async fn read_group(name: &GroupName, context: &Context) -> Result<Option<ConsensusGroup>, Error> {
    let groups = Api::<ConsensusGroup>::namespaced(context.client.clone(), &name.namespace);
    read(name, groups.get_opt(&name.name)).await
}

async fn read<T>(name: &GroupName, request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    api::with_timeout(request).await.map_err(|error| match error {
        api::Error::Api(error) => Error::Api(name.clone(), error),
        api::Error::Late => Error::Late(name.clone()),
    })
}

fn referencing_engines(name: &GroupName, context: &Context) -> Vec<Arc<DecisionEngine>> {
    context.stores.engines.state_filter(|engine| {
        engine.metadata.namespace.as_deref() == Some(&name.namespace)
            && binding::group_of(engine) == Some(&name.name)
    })
}

/// The engine's pods and their sidecars' member state.
///
/// A watch can stall unnoticed for minutes while pods are created and promoted. The pods of unresponsive
/// members are therefore also looked up on the API server.
async fn engine_pods(
    name: &GroupName,
    object: &ConsensusGroup,
    engine: &EngineStatus,
    context: &Context,
) -> Result<Vec<QueriedPod>, Error> {
    let voter_set = VoterSet::of(&engine.name);
    let is_member = |pod: &Pod| {
        pod.metadata.namespace.as_deref() == Some(&name.namespace)
            && pods::member_engine(pod) == Some(&engine.name)
            && pods::is_voter(pod) == voter_set.contains(&pod.name_any())
            && !pods::is_terminal(pod)
    };
    let mut watched = context.stores.pods.state_filter(is_member);
    watched.extend(context.stores.voters.state_filter(|pod| pods::is_voter(pod) && is_member(pod)));
    let mut queried = query_pods(watched, engine, context).await;
    let mut looked_up = BTreeSet::new();
    loop {
        // Newly found members may report further members.
        let unresponsive: BTreeSet<String> =
            unresponsive(object, &queried).difference(&looked_up).cloned().collect();
        if unresponsive.is_empty() {
            break;
        }
        let mut found = get_pods(name, &engine.name, unresponsive.clone(), context).await?;
        found.retain(|pod| is_member(pod) && !queried.iter().any(|earlier| was_queried(earlier, pod)));
        queried.retain(|earlier| found.iter().all(|pod| pod.name_any() != earlier.pod.name_any()));
        queried.extend(query_pods(found, engine, context).await);
        looked_up.extend(unresponsive);
    }
    queried.sort_by_key(|queried| queried.pod.name_any());
    Ok(queried)
}

/// Member pods, named by the status or by any sidecar, that neither respond nor are known to be running.
/// Empty in the steady state.
fn unresponsive(object: &ConsensusGroup, queried: &[QueriedPod]) -> BTreeSet<String> {
    let runs = |pod: &Pod| has_started(pod) && !pods::is_terminating(pod);
    let responsive = queried.iter().filter(|queried| queried.answer.is_some() || runs(&queried.pod));
    let responsive: BTreeSet<String> = responsive.map(|queried| queried.pod.name_any()).collect();
    let recorded = object.status.iter().flat_map(|status| &status.members).map(|member| &member.pod);
    let memberships = queried.iter().filter_map(|queried| queried.answer.as_ref()?.membership.as_ref());
    let known = memberships.flat_map(|membership| membership.members.values()).map(|place| &place.pod);
    recorded.chain(known).filter(|pod| !responsive.contains(*pod)).cloned().collect()
}

/// Whether this same pod was already queried in this round.
fn was_queried(earlier: &QueriedPod, pod: &Pod) -> bool {
    earlier.pod.uid() == pod.uid() && has_started(&earlier.pod)
}

/// Reads the named pods of an engine from the API server, omitting those that do not exist.
async fn get_pods(
    name: &GroupName,
    engine: &str,
    mut pods: BTreeSet<String>,
    context: &Context,
) -> Result<Vec<Arc<Pod>>, Error> {
    let api = Api::<Pod>::namespaced(context.client.clone(), &name.namespace);
    let voter_set = VoterSet::of(engine);
    let mut found = Vec::new();
    if pods.iter().filter(|pod| !voter_set.contains(pod)).count() > MAX_POD_READS {
        let of_engine = ListParams::default().labels(&format!("{}={engine}", labels::ENGINE));
        let listed = read(name, api.list(&of_engine)).await?;
        found.extend(listed.into_iter().filter(|pod| pods.contains(&pod.name_any())).map(Arc::new));
        pods.retain(|pod| voter_set.contains(pod));
    }
    let api = &api;
    let requests = pods.into_iter().map(|pod| async move { read(name, api.get_opt(&pod)).await });
    let responses: Vec<_> =
        futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_QUERIES).collect().await;
    for response in responses {
        found.extend(response?.map(Arc::new));
    }
    Ok(found)
}

async fn query_pods(pods: Vec<Arc<Pod>>, engine: &EngineStatus, context: &Context) -> Vec<QueriedPod> {
    let requests = pods.into_iter().map(|pod| async move {
        let agent = agent(&pod, &engine.name);
        let response = match &agent {
            Some(agent) if has_started(&pod) => query_member(agent, &context.calls).await,
            Some(_) | None => None,
        };
        QueriedPod { pod, agent, answer: response }
    });
    futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_QUERIES).collect().await
}

async fn query_member(agent: &Agent, peers: &PeerClient) -> Option<Member> {
    match timeout(MEMBER_QUERY_TIMEOUT, peers.get::<Member>(agent, path::MEMBER)).await {
        Ok(Ok(member)) => Some(member),
        Ok(Err(error)) if error.is_unreachable() => {
            tracing::debug!(%error, "sidecar is unreachable for a member state query");
            None
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "member state query failed");
            None
        }
        Err(_) => {
            peers.forget(agent);
            tracing::debug!(%agent, "member state query timed out");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_crds::group::ConsensusGroupSpec;
    use decree_crds::group::status::{ConsensusGroupStatus, MemberStatus};

    use super::*;
    use crate::backend::raft::plan::tests;

    /// Three voters, and a learner in `opa-4`.
    fn group_pods() -> Vec<QueriedPod> {
        let to_queried = |pod: crate::backend::raft::facts::Pod| QueriedPod {
            pod: Arc::new(pods::example(&pod.name, true)),
            agent: None,
            answer: pod.answer,
        };
        tests::group(&[1, 2, 3], &[4]).pods.into_iter().map(to_queried).collect()
    }

    #[test]
    fn only_the_claim_of_an_unwanted_learner_of_a_working_leader_is_not_read() {
        let mut queried = group_pods();
        let wanted = BTreeSet::from(["opa-1".to_owned(), "opa-2".to_owned()]);
        let verdicts = ["opa-2", "opa-3", "opa-4", "opa-5"].map(|pod| is_scaled_away(pod, &wanted, &queried));
        assert_eq!(verdicts, [false, false, true, true]);
        assert!(!is_scaled_away("opa-4", &BTreeSet::from(["opa-4".into()]), &queried), "it restarts");
        assert!(!is_scaled_away("opa-4", &BTreeSet::new(), &queried), "scaled to zero");
        for progress in queried.iter_mut().filter_map(|queried| queried.answer.as_mut()?.leads.as_mut()) {
            progress.quorum_seen_ms = Some(RECENT_QUORUM_MS + 1);
        }
        assert!(!is_scaled_away("opa-4", &wanted, &queried), "a recovery may need its disk");
    }

    #[test]
    fn members_without_a_responsive_pod_in_the_watch_are_looked_up() {
        let mut queried = group_pods();
        let member = |pod: &str| MemberStatus { pod: pod.to_owned(), ..MemberStatus::default() };
        let mut object = ConsensusGroup::new("g", ConsensusGroupSpec::default());
        let members = vec![member("opa-1"), member("opa-4")];
        object.status = Some(ConsensusGroupStatus { members, ..ConsensusGroupStatus::default() });
        assert_eq!(unresponsive(&object, &queried), BTreeSet::new(), "every member responds");
        queried.remove(2);
        queried[1].answer = None;
        assert_eq!(unresponsive(&object, &queried), BTreeSet::from(["opa-2".into(), "opa-3".into()]));
        assert_eq!(unresponsive(&object, &[]), BTreeSet::from(["opa-1".into(), "opa-4".into()]));
    }
}
