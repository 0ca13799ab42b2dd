//! Converts `spec.schedules` to their form in the log's settings.

use std::collections::BTreeMap;

use decree_crds::engine::DecisionEngineSpec;
use decree_wire::schedule::Schedule;

use crate::model::conditions::ValidationErrors;

/// Validates the schedules and returns them by name.
pub(super) fn schedules(
    spec: &DecisionEngineSpec,
    errors: &mut ValidationErrors,
) -> BTreeMap<String, Schedule> {
    let converted = spec.schedules.iter().map(|spec| {
        let mut schedule = Schedule::default();
        schedule.timetable.cron.clone_from(&spec.cron);
        schedule.timetable.time_zone.clone_from(&spec.time_zone);
        schedule.method = spec.request.method.to_ascii_uppercase();
        schedule.path.clone_from(&spec.request.path);
        schedule.body.clone_from(&spec.request.body_json);
        for error in schedule.validation_errors() {
            errors.require(false, format!("spec.schedules[{}].{error}", spec.name));
        }
        (spec.name.clone(), schedule)
    });
    converted.collect()
}
