//! Plans the Kafka topics beside the log, and the checks of Kafka credentials. No I/O.

use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::controller::engine::plan::mirror::{Step, Steps};
use crate::controller::engine::plan::{acls, events};
use crate::model::conditions::Alert;
use crate::model::spec::Engine;

/// Plans what every engine with `spec.kafka` needs: the events topics, the operator's connection and the check of
/// the agents' ACLs.
pub(crate) fn plan_events_and_access(
    engine: &Engine,
    group: &GroupTopics,
    fetched: &Fetched,
    plan: &mut Plan,
) {
    add_steps(events::steps(engine, group, fetched), plan);
    plan.connection = fetched.credentials.operator.clone().and_then(Result::ok);
    plan.rights = acls::acl_check(engine, group, fetched);
    if engine.kafka().is_some_and(|kafka| kafka.admin.is_none() && kafka.access.authenticates()) {
        plan.alerts.push(Alert {
            reason: "AdminCredentialsShared",
            message: "The operator manages topics with the agents' credentials, so any of the engine's \
                      pods could delete them. Give the operator its own credentials in spec.kafka.admin."
                .into(),
        });
    }
}

pub(crate) fn add_steps(Steps { steps, mut problems, alerts, waiting }: Steps, plan: &mut Plan) {
    problems.retain(|problem| !plan.problems.contains(problem));
    plan.problems.extend(problems);
    plan.alerts.extend(alerts);
    plan.waiting = plan.waiting.or(waiting);
    plan.actions.extend(steps.into_iter().map(|(name, step)| match step {
        Step::Make(topic) => Action::CreateTopic(name, topic),
        Step::PutBack(entries) => Action::SetConfig(name, entries),
    }));
}
