//! The ConsensusGroup reconciler. It manages the Raft membership that orders an engine's commands.
//!
//! Each round has five phases and takes at most one membership step. After a step, all state is read again.
//!
//! ```text
//!  fetch ─▶ validate ─▶ plan ─▶ apply ─▶ status
//!    │                            │
//!    └──mutual TLS─▶ sidecars ◀───┘
//! ```

pub mod agent_warnings;
pub mod apply;
mod archive;
pub mod binding;
pub mod events;
pub mod expected_pods;
pub mod fetch;
pub mod status;
pub mod timings;
pub mod validate;
pub mod voters;

use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::group::status::{ConsensusGroupStatus, RecoveryOfferStatus, Role};
use decree_crds::{ConsensusGroup, labels};
use decree_wire::position::EngineName;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;

use self::apply::Applied;
use self::fetch::Fetched;
use self::validate::Valid;
use crate::backend::raft::deletion_cost;
use crate::backend::raft::facts::Voting;
use crate::backend::raft::name::GroupName;
use crate::backend::raft::plan::{self, import, loss};
use crate::backend::raft::step::Plan;
use crate::backend::raft::view::View;
use crate::backend::raft::voters::last_voting_ordinal;
use crate::controller::conditions::{find_true, is_true};
use crate::controller::context::Context;
use crate::controller::reconciler::{Error, Next, Reconciler, causes, rounds};
use crate::model::conditions::{Alert, ENGINE_CONDITIONS, Problem, Resolution};
use crate::model::reasons;

const VOTERS_BLOCKED: &str = "VotersBlocked";
const VOTERS_UNAVAILABLE: &str = "VotersUnavailable";

/// Maximum rounds per reconcile, after which other groups are reconciled first.
const MAX_ROUNDS: usize = 8;
/// Requeue delay when the rounds are used up and work remains.
const YIELD_DELAY: Duration = Duration::from_millis(100);
/// Requeue delay while a membership change commits or learners catch up. Both usually finish within it.
const REQUEUE_CHANGING: Duration = Duration::from_millis(300);
/// Requeue delay while the group has no quorum.
const REQUEUE_NO_QUORUM: Duration = Duration::from_secs(1);
/// Requeue delay in the steady state. Polling is needed because the leader can change at any time.
const REQUEUE_STABLE: Duration = Duration::from_secs(5);
/// Requeue delay after a failed reconcile.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Moves one group toward its desired state and updates its status.
///
/// # Errors
/// If reading from or writing to the API server fails, or a round times out.
pub async fn reconcile(object: Arc<ConsensusGroup>, context: Arc<Context>) -> Result<Action, Error> {
    let name = name_of(object.as_ref());
    let reconciler = Reconciler {
        leadership: &context.leads,
        durations: &context.metrics.group_reconcile_seconds,
        results: &context.metrics.group_reconciles,
        yield_delay: YIELD_DELAY,
    };
    reconciler
        .run(rounds(MAX_ROUNDS, || round(&name, &context), || Error::Late(format!("group {name}"))))
        .await
}

async fn round(name: &GroupName, context: &Context) -> Result<Next, Error> {
    let fetched = fetch::fetch(name, context).await;
    let fetched = fetched.map_err(|error| Error::Fetch(format!("group {name}"), error.into()))?;
    let Some(fetched) = fetched else {
        context.group_cache().forget(name);
        return Ok(Next::AwaitChange);
    };
    if fetched.object.annotations().get(labels::PAUSED).is_some_and(|value| value == "true") {
        pause(name, &fetched, context).await?;
        return Ok(Next::Requeue { delay: REQUEUE_STABLE, problem: None });
    }
    let (valid, plan, applied) = match validate::validate(&fetched) {
        Err(problem) => (None, problem_plan(problem), Applied::default()),
        Ok(valid) if is_bound(&valid, &fetched) => {
            let engine =
                context.stores.engines.get(&ObjectRef::new(&valid.engine.name).within(&name.namespace));
            // The engine may have been deleted since the fetch.
            let Some(engine) = engine.filter(|engine| engine.uid().as_ref() == Some(&valid.engine.uid))
            else {
                return Ok(Next::Repeat);
            };
            let mut plan = import::start_at_first_position(&engine, &valid.facts, plan::plan(&valid.facts));
            plan.alerts.extend(valid.alerts.clone());
            let view = view(&valid);
            if view.is_some() {
                context.group_cache().clear_topic_state(name);
            }
            let skips = valid.facts.genesis.as_ref().map(|genesis| valid.facts.skips(genesis));
            if skips.is_some_and(|skips| context.group_cache().record_skips(name, &skips)) {
                context.trigger_reconcile(engine_of(name, &valid));
            }
            let costs =
                view.as_ref().map(|view| deletion_cost::costs(view, &fetched.pods)).unwrap_or_default();
            let mut applied = apply::apply(name, &plan, &costs, &fetched, context).await;
            let told = Box::pin(run_voters(&valid, view.as_ref(), &fetched, &mut plan, context)).await;
            applied.told.extend(told);
            (Some(valid), plan, applied)
        }
        Ok(valid) => {
            let bound = apply::bind(name, &valid.engine, &fetched, context).await;
            bound.map_err(|error| Error::Status(format!("group {name}"), error.into()))?;
            context.trigger_reconcile(engine_of(name, &valid));
            return Ok(Next::Repeat);
        }
    };
    let outcome = Outcome { valid, plan, applied };
    write(name, &fetched, &outcome, context).await?;
    Ok(outcome.next())
}

/// Runs the dedicated voters, adds their state to the plan, and returns the Events to publish.
async fn run_voters(
    valid: &Valid,
    view: Option<&View<'_>>,
    fetched: &Fetched,
    plan: &mut Plan,
    context: &Context,
) -> Vec<(&'static str, String)> {
    let facts = &valid.facts;
    let conditions = fetched.object.status.iter().flat_map(|status| &status.conditions);
    let mut reported =
        conditions.flat_map(|known| reasons::in_condition(&known.type_, &known.reason, &known.message));
    let was_blocked = reported.any(|(reason, _)| [VOTERS_BLOCKED, VOTERS_UNAVAILABLE].contains(&reason));
    // A membership step has made the view stale.
    let view = view.filter(|_| plan.step.is_none());
    let round = voters::Round {
        group: &fetched.object,
        observed: &fetched.voters,
        pods: &fetched.pods,
        facts,
        view,
        context,
    };
    let voters::Report { blocked, told } = voters::reconcile(round, was_blocked).await;
    match blocked {
        Some(message) if facts.genesis.is_none() => {
            plan.problems.push(Problem::transient(VOTERS_UNAVAILABLE, message));
            plan.waiting = None;
        }
        Some(message) => plan.alerts.push(Alert { reason: VOTERS_BLOCKED, message }),
        None if facts.voting == Voting::Moving && plan.problems.is_empty() => {
            plan.waiting = plan.waiting.or(Some("Moving the log to dedicated voters."));
        }
        None => {}
    }
    told
}

struct Outcome {
    valid: Option<Valid>,
    plan: Plan,
    applied: Applied,
}

impl Outcome {
    fn problems(&self) -> Vec<Problem> {
        [self.plan.problems.as_slice(), &self.applied.problems].concat()
    }

    fn alerts(&self) -> Vec<Alert> {
        [self.plan.alerts.as_slice(), &self.applied.alerts].concat()
    }

    /// The loss that an administrator can accept, if any.
    fn recovery_offer(&self) -> Option<RecoveryOfferStatus> {
        let mut stalled = self.plan.problems.iter().filter(|problem| problem.cure == Resolution::Person);
        let condition = match stalled.find(|problem| problem.reason == "QuorumLost") {
            Some(problem) => problem.reason,
            None => self.applied.alerts.iter().find(|alert| alert.reason == "PublishedUnread")?.reason,
        };
        let incarnation = self.valid.as_ref()?.facts.genesis.as_ref()?.incarnation.0.clone();
        Some(RecoveryOfferStatus { incarnation, condition: condition.into() })
    }

    /// The pending work, if any.
    fn waiting(&self) -> Option<&'static str> {
        let step = self.plan.step.as_ref().map(|_| "A membership change is in progress.");
        self.plan.waiting.or(step)
    }

    fn next(&self) -> Next {
        if self.applied.look_again && self.applied.problems.is_empty() {
            return Next::Repeat;
        }
        let problem = self.problems().first().map(|problem| problem.reason);
        let has_pods = self.valid.as_ref().is_some_and(|valid| !valid.facts.pods.is_empty());
        // Transient problems are polled as often as pending work.
        let is_stalled = self.plan.problems.iter().any(|problem| problem.cure == Resolution::Person);
        let delay = match (self.waiting(), &self.plan.no_quorum) {
            _ if is_stalled || !self.applied.problems.is_empty() || !has_pods => REQUEUE_STABLE,
            (Some(_), None) => REQUEUE_CHANGING,
            (_, Some(_)) => REQUEUE_NO_QUORUM,
            (None, None) => REQUEUE_STABLE,
        };
        Next::Requeue { delay, problem }
    }
}

fn problem_plan(problem: Problem) -> Plan {
    let no_quorum = Some((problem.reason, problem.message.clone()));
    Plan { problems: vec![problem], no_quorum, ..Plan::default() }
}

/// Whether the status already records the group's engine. Nothing else happens until it does.
fn is_bound(valid: &Valid, fetched: &Fetched) -> bool {
    let bound = fetched.object.status.as_ref().and_then(|status| status.engine.as_ref());
    bound == Some(&valid.engine)
}

/// The namespaced name of the group's engine.
fn engine_of(name: &GroupName, valid: &Valid) -> EngineName {
    EngineName { namespace: name.namespace.clone(), name: valid.engine.name.clone() }
}

fn view(valid: &Valid) -> Option<View<'_>> {
    View::of(&valid.facts, valid.facts.genesis.as_ref()?)
}

/// Sets the `Paused` condition and keeps the leader up to date. The rest of the status is left unchanged.
async fn pause(name: &GroupName, fetched: &Fetched, context: &Context) -> Result<(), Error> {
    let message = format!(
        "Reconciliation is paused: no members are added, promoted or removed, and the other conditions \
         are not updated. Remove the {} annotation to resume.",
        labels::PAUSED
    );
    let previous = fetched.object.status.clone().unwrap_or_default();
    let generation = fetched.object.metadata.generation;
    let mut paused = status::with_condition(&previous, "Paused", &message, generation, Timestamp::now());
    // Keep tracking the leader, because heartbeats and settings go through it.
    let valid = validate::validate(fetched).ok();
    if let Some(view) = valid.as_ref().and_then(view) {
        paused.leader = Some(view.pod.name.clone());
    }
    if paused == previous {
        return Ok(());
    }
    let written = apply::status(name, &paused, context).await;
    written.map_err(|error| Error::Status(format!("group {name}"), error.into()))?;
    if let Some(valid) = valid
        && paused.leader != previous.leader
    {
        context.trigger_reconcile(engine_of(name, &valid));
    }
    Ok(())
}

/// Writes the status if it changed, and publishes Events.
async fn write(
    name: &GroupName,
    fetched: &Fetched,
    outcome: &Outcome,
    context: &Context,
) -> Result<(), Error> {
    let empty = ConsensusGroupStatus::default();
    let previous = fetched.object.status.as_ref().unwrap_or(&empty);
    let progress_due = context.group_cache().is_progress_due(name, Instant::now());
    let view = outcome.valid.as_ref().and_then(view);
    let genesis = outcome.valid.as_ref().and_then(|valid| valid.facts.genesis.as_ref());
    let problems = outcome.problems();
    let mut alerts = outcome.alerts();
    let mut loss_start = previous.loss_start.clone();
    if let Some(valid) = &outcome.valid {
        loss_start = loss::keep_start(&valid.facts, loss_start, loss_message(previous), &mut alerts);
        let agents = context.heartbeats.peek(&engine_of(name, valid), Instant::now());
        // Without pods, no heartbeat could ever clear the previous warnings.
        let existing = if valid.facts.pods.is_empty() { &empty } else { previous };
        alerts.extend(agent_warnings::reported_warnings(&agents, &existing.conditions));
    }
    let mut status = status::status(&status::Facts {
        previous,
        generation: fetched.object.metadata.generation,
        engine: outcome.valid.as_ref().map(|valid| &valid.engine),
        voters: usize::try_from(fetched.object.spec.voters).unwrap_or(1),
        led: view.as_ref().zip(genesis),
        no_quorum: outcome.plan.no_quorum.as_ref().map(|(reason, message)| (*reason, message.as_str())),
        problems: &problems,
        alerts: &alerts,
        waiting: outcome.waiting(),
        numbers: progress_due,
        now: Timestamp::now(),
    });
    status.recovery_offer = outcome.recovery_offer();
    status.loss_start = loss_start;
    status.dedicated_voters |= outcome.valid.iter().any(|valid| last_voting_ordinal(&valid.facts).is_some());
    let mut pending = events::action_events(&fetched.object, &outcome.applied.told);
    if *previous != status && !is_transient(outcome, previous, &status) {
        let written = apply::status(name, &status, context).await;
        written.map_err(|error| Error::Status(format!("group {name}"), error.into()))?;
        if progress_due {
            context.group_cache().record_progress_write(name, Instant::now());
        }
        pending.extend(events::changes(&fetched.object, previous, &status));
        // The engine may need to contact a new leader or update the sidecar configuration.
        let engine = outcome.valid.as_ref().map(|valid| engine_of(name, valid));
        if let Some(engine) = engine
            && concerns_engine(previous, &status)
        {
            context.trigger_reconcile(engine);
        }
    }
    context.events.publish(pending).await;
    Ok(())
}

/// Whether the status is transient and need not be written, because the next step follows immediately. A
/// leader change is always written, and so is a loss, whose start time is known only briefly.
fn is_transient(outcome: &Outcome, previous: &ConsensusGroupStatus, status: &ConsensusGroupStatus) -> bool {
    outcome.applied.look_again
        && outcome.applied.problems.is_empty()
        && previous.observed_generation == status.observed_generation
        && previous.leader == status.leader
        && previous.dedicated_voters == status.dedicated_voters
        && previous.members.is_empty() == status.members.is_empty()
        && loss_message(previous) == loss_message(status)
}

fn loss_message(status: &ConsensusGroupStatus) -> &str {
    find_true(&status.conditions, loss::RECOVERED).map_or("", |condition| condition.message.as_str())
}

fn concerns_engine(previous: &ConsensusGroupStatus, status: &ConsensusGroupStatus) -> bool {
    let differs = |type_: &str| is_true(&previous.conditions, type_) != is_true(&status.conditions, type_);
    previous.leader != status.leader
        || previous.members.len() != status.members.len()
        || voter_pods(previous).ne(voter_pods(status))
        || differs("Quorum")
        || differs("Ready")
        || ENGINE_CONDITIONS.iter().any(|type_| differs(type_))
}

fn voter_pods(status: &ConsensusGroupStatus) -> impl Iterator<Item = &String> {
    status.members.iter().filter(|member| member.role == Role::Voter).map(|member| &member.pod)
}

/// Logs a failed reconcile and schedules a retry.
#[allow(clippy::needless_pass_by_value)] // The controller requires this signature.
pub(crate) fn on_error(object: Arc<ConsensusGroup>, error: &Error, _: Arc<Context>) -> Action {
    let cause = causes(error).join(": ");
    tracing::warn!(group = %name_of(object.as_ref()), %error, cause, "reconcile failed");
    Action::requeue(RETRY_DELAY)
}

/// The group's namespace and name.
pub(crate) fn name_of(object: &ConsensusGroup) -> GroupName {
    GroupName::of(object)
}
