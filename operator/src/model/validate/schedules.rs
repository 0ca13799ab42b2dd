//! Converts `spec.schedules` to their form in the log's settings.

use std::collections::BTreeMap;

use decree_crds::engine::DecisionEngineSpec;
use decree_wire::schedule::{Schedule, Timetable};

use crate::model::conditions::ValidationErrors;

/// Validates the schedules and returns them by name, without those that are never due.
pub(super) fn schedules(
    spec: &DecisionEngineSpec,
    errors: &mut ValidationErrors,
) -> BTreeMap<String, Schedule> {
    let converted = spec.schedules.iter().filter_map(|spec| {
        let mut schedule = Schedule::default();
        let timetable = Timetable::new(&spec.cron, spec.time_zone.as_deref());
        let times = timetable.parse();
        schedule.timetable = timetable.portable();
        schedule.method = spec.request.method.to_ascii_uppercase();
        schedule.path.clone_from(&spec.request.path);
        schedule.body.clone_from(&spec.request.body_json);
        for error in times.as_ref().err().into_iter().chain(&schedule.request_validation_errors()) {
            errors.require(false, format!("spec.schedules[{}].{error}", spec.name));
        }
        times.is_ok_and(|times| !times.is_empty()).then(|| (spec.name.clone(), schedule))
    });
    converted.collect()
}

/// Describes each valid cron expression that may not mean what its author intended.
pub fn schedule_warnings(spec: &DecisionEngineSpec) -> Vec<String> {
    let warnings = spec.schedules.iter().flat_map(|spec| {
        let warnings = Timetable::new(&spec.cron, spec.time_zone.as_deref()).warnings();
        warnings.into_iter().map(move |warning| format!("spec.schedules[{}].{warning}", spec.name))
    });
    warnings.collect()
}
