//! The generator of a class whose spec names none, and how the status reports it. No I/O.
//!
//! `status.generators` has it. Operators up to 0.5.0 read and write only a condition, which names each such class
//! whose generator is older than 5.

use decree_crds::DecisionEngine;
use decree_wire::hook::{GENERATOR_5, GENERATOR_5_LEVEL, newest_generator};
use decree_wire::settings::BASE_LEVEL;

/// The type of that condition.
pub(crate) const CONDITION: &str = "GeneratorOutdated";

/// What precedes a class's generator in the condition's message. Do not reword it: other versions read it.
pub(crate) fn message_prefix(class: &str) -> String {
    format!("Class {class} keeps generator ")
}

/// The generator of a `class` that names none, according to the status. `None` until that has the log's settings.
#[must_use]
pub fn in_status(engine: &DecisionEngine, class: &str) -> Option<u32> {
    let status = engine.status.as_ref()?;
    let of_topic = status.topic.as_ref().and_then(|topic| topic.settings.as_ref());
    let of_group = status.log.as_ref().and_then(|log| log.settings.as_ref());
    let level =
        of_group.or(of_topic)?.level.and_then(|level| u32::try_from(level).ok()).unwrap_or(BASE_LEVEL);
    if let Some(found) = status.generators.iter().find(|found| found.class == class) {
        return Some(found.generator.unsigned_abs());
    }
    let condition = status.conditions.iter().find(|condition| condition.type_ == CONDITION);
    let reported = condition.and_then(|condition| parse(&condition.message, class));
    // An operator that predates the condition has only lower levels, and gives such a class its level's default.
    let implied = if level >= GENERATOR_5_LEVEL { GENERATOR_5 } else { newest_generator(level) };
    Some(reported.unwrap_or(implied))
}

fn parse(message: &str, class: &str) -> Option<u32> {
    let (_, rest) = message.split_once(message_prefix(class).as_str())?;
    rest.split(' ').next()?.parse().ok()
}
