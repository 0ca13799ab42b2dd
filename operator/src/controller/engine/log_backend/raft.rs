//! A log in a Raft group, which the operator reaches through the group's leader.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use decree_crds::engine::status::LogStatus;
use decree_wire::document::file;
use decree_wire::document::group::Group;
use decree_wire::member::{self, Ordered, Scanned, path};
use decree_wire::position::{EngineName, Position};

use super::interface::{LogBackend, LogPlan, ReadError, Round};
use super::kafka::{observe, other_topics, provision};
use crate::backend::log::Error;
use crate::backend::raft::client;
use crate::controller::context::Context;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::bound_group::{self, CaBundles, GroupView};
use crate::controller::engine::mirror::{GroupTopics, wanted};
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::controller::engine::plan::group::{self, Verdict};
use crate::controller::engine::plan::{import, mirror, settings};
use crate::model::conditions::Problem;
use crate::model::sidecar_config::Log;
use crate::model::spec::Engine;
use crate::remediation::detector::heartbeats::Source;
use crate::remediation::detector::leader_poll;
use crate::resources::revoked::CertifiedPods;

/// Requeue delay while a group's new leader is not known yet.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(1);

pub(super) struct RaftLog<'a> {
    pub(super) engine: &'a Engine,
    /// The name of the `ConsensusGroup`.
    pub(super) group: &'a str,
}

#[async_trait]
impl LogBackend for RaftLog<'_> {
    async fn observe(
        name: &EngineName,
        is_new: bool,
        fetched: &mut Fetched,
        context: &Context,
    ) -> Result<(), ReadError> {
        let Some(reference) = &fetched.object.spec.consensus_group else { return Ok(()) };
        let cache = context.engine_cache();
        let now = Instant::now();
        let group = bound_group::group_view(name, &reference.name, &fetched.pods_and_voters(), context);
        if !is_new {
            fetched.topics = observe::topics(name, fetched, Some(&wanted(name, &group)), context).await;
        }
        // If Kafka is in use, or may be once the next round has read the Secrets, that round is due immediately.
        if !fetched.credentials.operator.as_ref().is_some_and(|connection| connection.is_ok() || is_new) {
            cache.schedule_resync(name, now);
        }
        let bundles = bound_group::ca_bundles(context).await;
        let CaBundles { issuer, peers } =
            bundles.map_err(|source| ReadError { what: "the operator's certificates", source })?;
        fetched.credentials.files.extend(issuer.map(|pem| (file::ISSUER.to_owned(), pem.into_bytes())));
        fetched.read =
            group.begun.as_ref().and_then(|genesis| cache.settings_scan(name, &genesis.incarnation.0));
        fetched.group = Some(GroupView { authorities: peers, ..group });
        Ok(())
    }

    fn plan(&self, fetched: &Fetched, plan: &mut Plan) -> LogPlan {
        // Topics come first: with `Published` durability, the settings entry cannot commit without the decisions
        // topic.
        let topics = self.plan_topics(fetched, plan);
        self.plan_settings(fetched, plan);
        other_topics::plan_events_and_access(self.engine, &topics, fetched, plan);
        let (config, certified) = self.sidecar_config(&topics, fetched);
        let genesis = fetched.group.as_ref().and_then(|group| group.begun.as_ref());
        LogPlan {
            config,
            certified,
            epoch: genesis.map(|genesis| genesis.incarnation.clone()),
            ancestors: genesis.map(|genesis| genesis.ancestors.clone()).unwrap_or_default(),
            heartbeats: Some(Source::Leader(plan.leader.clone())),
            min_heartbeat_interval: leader_poll::POLL_INTERVAL,
        }
    }

    async fn provision(
        &self,
        actions: &[&Action],
        round: Round<'_>,
        applied: &mut Applied,
    ) -> Result<(), Error> {
        let mut brokers = Ok(());
        let mut leader = Ok(());
        for action in actions {
            let is_for_brokers = matches!(action, Action::CreateTopic(..) | Action::SetConfig(..));
            if !is_for_brokers && leader.is_ok() {
                leader = execute_on_leader(self.group, action, round, applied).await;
            } else if is_for_brokers
                && brokers.is_ok()
                && let Some(kafka) = self.engine.kafka()
            {
                brokers = provision::execute(kafka, action, round, applied).await;
            }
        }
        match leader {
            // Leadership has moved. The group's status will name the new leader shortly.
            Err(client::Error::Refused { status: 421, .. }) => {
                applied.again = Some(LEADER_CHANGE_DELAY);
                applied.waiting = Some("Waiting for the group's new leader.");
            }
            Err(error) => {
                let message =
                    format!("A request to the group's leader failed: {error}. The operator will retry.");
                applied.problems.push(Problem::transient("LeaderUnreachable", message));
            }
            Ok(()) => {}
        }
        if let Err(error) = &brokers
            && let Some(kafka) = self.engine.kafka()
        {
            applied.problems.push(Problem::kafka(error, &kafka.servers));
        }
        brokers
    }
}

impl RaftLog<'_> {
    /// Plans the group's proposals and decisions topics, and returns which they are.
    fn plan_topics(&self, fetched: &Fetched, plan: &mut Plan) -> GroupTopics {
        let Some(kafka) = self.engine.kafka() else { return GroupTopics::default() };
        let Some(group) = &fetched.group else { return GroupTopics::default() };
        let topics = wanted(&self.engine.name, group);
        other_topics::add_steps(mirror::steps(kafka, &topics, fetched), plan);
        topics
    }

    fn plan_settings(&self, fetched: &Fetched, plan: &mut Plan) {
        plan.log = fetched.object.status.as_ref().and_then(|status| status.log.clone());
        let missing = GroupView::default();
        let view = fetched.group.as_ref().unwrap_or(&missing);
        let verdict = group::classify(self.engine, &fetched.cluster, self.group, view);
        if let Verdict::Refused(problem) = verdict {
            return plan.problems.push(problem);
        }
        plan.leader.clone_from(&view.leader);
        let Some(genesis) = &view.begun else { return };
        let id = genesis.incarnation.0.clone();
        // Discard settings recorded for another epoch.
        let mut recorded = plan.log.take().filter(|log| log.incarnation == id).and_then(|log| log.settings);
        match verdict {
            Verdict::Settled(position, first) => {
                if recorded.is_none()
                    && let Some(problem) = import::group_conflict(fetched, genesis.position(0), &first)
                {
                    plan.problems.push(problem);
                } else {
                    settings::plan(self.engine, fetched, position, &first, &id, &mut recorded, plan);
                }
            }
            Verdict::Unsettled => settings::plan_first(self.engine, fetched, plan),
            Verdict::Reading(from) => plan.actions.push(Action::FindSettings { id: id.clone(), from }),
            Verdict::Unled | Verdict::Refused(_) => {}
        }
        plan.log = Some(LogStatus { incarnation: id, settings: recorded });
    }

    /// The values of [`LogPlan::config`] and [`LogPlan::certified`].
    fn sidecar_config(&self, topics: &GroupTopics, fetched: &Fetched) -> (Log, Option<String>) {
        let Some(view) = &fetched.group else { return (Log::Topic(None), None) };
        let pods = CertifiedPods::from_secret(fetched.secret.as_ref())
            .updated(&fetched.pods_and_voters(), fetched.now);
        let (ingest, publish) = mirror::sidecar_topics(topics, fetched);
        let group = Group { gone: pods.revoked(), ingest, publish, ..view.document(self.group) };
        (Log::Group(Box::new(group)), pods.text())
    }
}

async fn execute_on_leader(
    group: &str,
    action: &Action,
    round: Round<'_>,
    applied: &mut Applied,
) -> Result<(), client::Error> {
    let Round { name, plan, context, .. } = round;
    let cache = round.context.engine_cache();
    let Some(leader) = &plan.leader else { return Ok(()) }; // no log actions were planned
    let scan = async |from: Option<u64>| {
        let request = member::Scan { from: from.map(Position) };
        context.calls.post::<_, Scanned>(leader, path::SCAN, &request).await.map(bound_group::scan)
    };
    match action {
        Action::FindSettings { id, from } => {
            cache.record_first_settings_scan(name, id, scan(*from).await?);
        }
        Action::ReadSettings { id, from } => {
            cache.advance_settings_scan(name, id, scan(Some(*from)).await?);
        }
        Action::AppendSettings(settings) => {
            // Record this first: the append may succeed even if the call fails, so the log must be rescanned.
            cache.record_append_attempt(name);
            let Ordered { position } = context.calls.post(leader, path::SETTINGS, settings.as_ref()).await?;
            let message =
                format!("Appended a settings entry to the log of group {group} at position {position}.");
            applied.told.push(("SettingsAppended", message));
        }
        _ => return Ok(()), // not a Raft log action
    }
    applied.look_again = true;
    Ok(())
}
