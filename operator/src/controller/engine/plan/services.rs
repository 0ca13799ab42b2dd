//! Plans the Services in front of an engine's classes. No I/O.

use kube::ResourceExt;

use super::action::{Action, Plan};
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Problem;
use crate::model::spec::Engine;
use crate::resources;

pub(super) fn plan(engine: &Engine, fetched: &Fetched, plan: &mut Plan) {
    let mut wanted = Vec::new();
    for desired in engine.classes.iter().filter_map(|class| resources::service::service(engine, class)) {
        let name = desired.name_any();
        match fetched.services.iter().find(|service| service.name_any() == name) {
            Some(existing) if !resources::belongs_to(&existing.metadata, &engine.name.name) => {
                plan.problems.push(Problem::needs_action("ServiceConflict", conflict(&name)));
            }
            Some(existing) if resources::is_up_to_date(&desired, existing) => {}
            Some(_) | None => plan.actions.push(Action::ApplyService(Box::new(desired))),
        }
        wanted.push(name);
    }
    for service in &fetched.services {
        let name = service.name_any();
        if resources::belongs_to(&service.metadata, &engine.name.name) && !wanted.contains(&name) {
            plan.actions.push(Action::DeleteService { name, uid: service.uid().unwrap_or_default() });
        }
    }
}

fn conflict(name: &str) -> String {
    format!(
        "Service {name} exists and does not belong to this engine, so it was not changed. Delete it, or choose a \
         different replicate.service.name."
    )
}
