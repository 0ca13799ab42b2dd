//! Appends the settings in a static group's configuration to its log.
//!
//! A new log starts at the newest protocol level. An existing one rises only if the configuration names a higher level,
//! because that applies all of its settings, and halts the members that have not been upgraded.

use decree_wire::control::Control;
use decree_wire::document::group::Fixed;
use decree_wire::member::Scanned;
use decree_wire::settings::Settings;
use decree_wire::{OLDEST_WRITTEN_LEVEL, PROTOCOL_LEVEL};

use crate::backend::raft::RaftLog;
use crate::log::{self, Log, NewEntry};

/// What the leader does with the configured settings.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Append(Box<Settings>),
    /// The log has them.
    Current,
    /// They differ from the log's, but `updateSettings` is off.
    NotRequested,
    /// They differ from the log's, whose level is too low for any to be written.
    LevelTooLow,
}

/// Appends the configured settings if the log should get them. Only the leader may call this.
pub(super) async fn ensure(log: &RaftLog, fixed: &Fixed) -> Result<(), log::Error> {
    let mut latest: Option<Settings> = None;
    let mut from = None;
    loop {
        from = match log.scan(from).await? {
            Scanned::Settings { position, mut settings } => {
                // As in a replica, later settings cannot lower the level.
                settings.level = settings.level.max(latest.and_then(|earlier| earlier.level));
                // Nothing will be appended, so the rest of a long log need not be read.
                if !fixed.update_settings && plan(fixed, Some(&settings)) == Plan::Current {
                    return Ok(());
                }
                latest = Some(*settings);
                Some(position.next())
            }
            Scanned::Unreadable { .. } => return Ok(()),
            Scanned::Unfinished { next, .. } => Some(next),
            Scanned::Nothing { .. } => break,
        };
    }
    match plan(fixed, latest.as_ref()) {
        Plan::Append(settings) => append(log, *settings).await?,
        Plan::Current => {}
        Plan::NotRequested => tracing::warn!(
            "group.fixed.settings differs from the log's settings, which stay in effect. To apply it, set \
             group.fixed.updateSettings and restart the members."
        ),
        Plan::LevelTooLow => tracing::warn!(
            "group.fixed.settings differs from the log's settings, which cannot change below protocol level \
             {OLDEST_WRITTEN_LEVEL}. To apply it, set its level to {OLDEST_WRITTEN_LEVEL} and restart the members."
        ),
    }
    Ok(())
}

/// What to tell the administrator of a log at `level`, if that is too old and this member's configuration does not raise it.
pub(super) fn old_level_advice(fixed: &Fixed, level: u32) -> Option<String> {
    let is_held = level < OLDEST_WRITTEN_LEVEL && fixed.settings.level() <= level;
    is_held.then(|| {
        format!(
            "The log is at protocol level {level}, so it lacks later fixes, and its settings cannot change. Upgrade \
             every member, set group.fixed.settings.level to {OLDEST_WRITTEN_LEVEL} in each configuration, and restart \
             the members."
        )
    })
}

/// `latest` is the log's last settings entry, without its entropy key.
fn plan(fixed: &Fixed, latest: Option<&Settings>) -> Plan {
    let Some(latest) = latest else {
        return Plan::Append(Box::new(Settings { level: Some(PROTOCOL_LEVEL), ..fixed.settings.clone() }));
    };
    // Only a log's first settings make a class wait for its first pod.
    let configured = fixed.settings.clone().without_first_start();
    if configured.level() > latest.level() {
        let level = Some(configured.lowest_written_level());
        return Plan::Append(Box::new(Settings { level, ..configured }));
    }
    let wanted = Settings { level: latest.level, ..configured };
    if wanted.clone().without_key() == latest.clone().without_first_start() {
        Plan::Current
    } else if latest.level() < OLDEST_WRITTEN_LEVEL {
        Plan::LevelTooLow
    } else if fixed.update_settings {
        Plan::Append(Box::new(wanted))
    } else {
        Plan::NotRequested
    }
}

async fn append(log: &RaftLog, settings: Settings) -> Result<(), log::Error> {
    // `decree replay` gives two logs the same entropy key.
    let has_key = settings != settings.clone().without_key();
    let keyed = if has_key { settings } else { settings.with_new_key() };
    let position = log.append(&NewEntry::Control(Control::Settings(keyed))).await?;
    tracing::info!(%position, "appended the settings to the log");
    Ok(())
}

#[cfg(test)]
mod tests {
    use decree_wire::group::Durability;
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::util::test_settings;

    fn at(level: Option<u32>) -> Settings {
        Settings { level, ..test_settings::settings(&["a"]) }
    }

    fn changed(level: Option<u32>) -> Settings {
        Settings { version: Some(2), ..at(level) }
    }

    fn file(settings: Settings, update_settings: bool) -> Fixed {
        let incarnation = Incarnation("first".into());
        Fixed { incarnation, members: Vec::new(), settings, update_settings, durability: Durability::Quorum }
    }

    fn appends(settings: Settings) -> Plan {
        Plan::Append(Box::new(settings))
    }

    #[test]
    fn a_new_log_starts_at_the_newest_level_whatever_the_file_names() {
        for level in [None, Some(21), Some(PROTOCOL_LEVEL)] {
            assert_eq!(plan(&file(at(level), false), None), appends(at(Some(PROTOCOL_LEVEL))));
        }
    }

    #[test]
    fn an_unchanged_file_appends_nothing_at_any_level() {
        for update in [false, true] {
            for (named, logged) in [(None, None), (Some(21), Some(21)), (None, Some(PROTOCOL_LEVEL))] {
                assert_eq!(plan(&file(at(named), update), Some(&at(logged))), Plan::Current);
            }
        }
    }

    #[test]
    fn a_higher_level_applies_the_whole_file_at_no_less_than_the_oldest_written_level() {
        for named in [3, 21, OLDEST_WRITTEN_LEVEL] {
            let planned = plan(&file(changed(Some(named)), false), Some(&at(None)));
            assert_eq!(planned, appends(changed(Some(OLDEST_WRITTEN_LEVEL))));
        }
    }

    #[test]
    fn a_change_is_applied_at_the_logs_level_and_only_on_request() {
        let latest = at(Some(PROTOCOL_LEVEL));
        for named in [None, Some(21), latest.level] {
            assert_eq!(plan(&file(changed(named), true), Some(&latest)), appends(changed(latest.level)));
            assert_eq!(plan(&file(changed(named), false), Some(&latest)), Plan::NotRequested);
        }
    }

    #[test]
    fn an_old_log_takes_no_change_without_a_raise() {
        for named in [None, Some(21)] {
            assert_eq!(plan(&file(changed(named), true), Some(&at(Some(21)))), Plan::LevelTooLow);
        }
    }

    #[test]
    fn only_a_new_log_awaits_its_origin() {
        let awaiting = |mut settings: Settings| {
            settings.classes.get_mut("a").unwrap().extensions.awaits_origin = true;
            settings
        };
        let level = Some(PROTOCOL_LEVEL);
        let first = awaiting(at(level));
        assert_eq!(plan(&file(first.clone(), true), None), appends(first.clone()));
        assert_eq!(plan(&file(first.clone(), true), Some(&first)), Plan::Current);
        assert_eq!(plan(&file(awaiting(changed(level)), true), Some(&first)), appends(changed(level)));
    }

    #[test]
    fn an_old_log_is_reported_unless_the_file_raises_it() {
        let is_reported = |named, level| old_level_advice(&file(at(named), false), level).is_some();
        assert!(is_reported(None, 2) && is_reported(Some(21), 21));
        assert!(!is_reported(Some(21), 20) && !is_reported(None, OLDEST_WRITTEN_LEVEL));
    }
}
