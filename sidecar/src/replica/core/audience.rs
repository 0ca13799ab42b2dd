//! Tells from the settings alone whether a class may receive a command, for code that looks at other classes. No I/O.

use decree_wire::attributes::{TYPE_SCHEDULE, TYPE_TOTALS};
use decree_wire::command::Command;
use decree_wire::schedule::Trigger;
use decree_wire::settings::Settings;

/// Returns `false` only if the class's filter keeps this record of the log from it.
pub(crate) fn may_receive(settings: &Settings, class: &str, command: &Command) -> bool {
    let Some(receive) = settings.classes.get(class).and_then(|class| class.extensions.receive.as_ref())
    else {
        return true;
    };
    if command.proposing_class() == Some(class) || command.is_subscription_record() {
        true
    } else if command.is_trigger() {
        let Ok(trigger) = serde_json::from_slice::<Trigger>(&command.payload) else { return false };
        settings.schedules().any(|(name, schedule)| {
            *name == trigger.schedule
                && receive.matches(TYPE_SCHEDULE, Some((schedule.method.as_str(), schedule.path.as_str())))
        })
    } else if command.is_totals() {
        let deliver = settings.enabled_totals().and_then(|totals| totals.deliver.as_ref());
        receive.matches(TYPE_TOTALS, deliver.map(|deliver| (deliver.method.as_str(), deliver.path.as_str())))
    } else {
        receive.selects(command)
    }
}
