//! Adapts an export to the engine that imports it. The result depends only on the log, so it is the same in all agents.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::document::snapshots::Source;
use decree_wire::entry::{Body, Entry};
use decree_wire::level::LogCapability;
use decree_wire::origin::Origin;
use decree_wire::position::Position;
use decree_wire::settings::Settings;

use crate::backup::error::Error;
use crate::backup::format::classes::Classes;
use crate::backup::format::entry::fingerprint;
use crate::backup::format::header::{Content, Header};
use crate::log::{NewEntry, StoredEntry};
use crate::protocol::note::Note;
use crate::snapshot::manifest::AppState;

/// Makes imported entries and settings the new engine's own.
#[derive(Clone, Debug)]
pub(super) struct Adapter {
    /// The new log's first settings.
    pub(super) own: Settings,
    origin: Origin,
    /// The old and the new name of the only class, if they differ.
    renamed: Option<(String, String)>,
}

impl Adapter {
    pub(super) fn new(header: &Header, exported: &Classes, own: Settings, gap: Range<Position>) -> Self {
        let mut origin = header
            .history()
            .map_or_else(|| Origin::new(own.engine.clone()), |history| history.origin.clone());
        origin.add_gap(gap);
        let renamed = exported.renamed(&own.classes.keys().cloned().collect::<Vec<_>>());
        Self { own, origin, renamed }
    }

    /// The name that the export's class `class` has in the new engine.
    pub(super) fn class(&self, class: &str) -> String {
        self.renamed.as_ref().filter(|(old, _)| old == class).map_or(class, |(_, new)| new).to_owned()
    }

    /// Whether the new engine has the export's class `class`, and not another one under that name.
    pub(super) fn keeps(&self, class: &str) -> bool {
        self.renamed.as_ref().map_or_else(|| self.own.classes.contains_key(class), |(old, _)| old == class)
    }

    pub(super) fn settings(&self, settings: &mut Settings) {
        settings.engine = self.own.engine.clone();
        settings.cluster = self.own.cluster.clone();
        let classes = std::mem::take(&mut settings.classes);
        settings.classes = classes.into_iter().map(|(name, class)| (self.class(&name), class)).collect();
        for subscription in
            settings.classes.values_mut().flat_map(|class| class.extensions.subscriptions.values_mut())
        {
            subscription.class = subscription.class.as_deref().map(|class| self.class(class));
        }
        settings.set_origin(self.origin.clone());
    }

    pub(super) fn entry(&self, body: &mut Body) {
        if self.renamed.is_some()
            && let Some(note) = Note::of_any_class(body)
            && let NewEntry::Control(control) = (Note { class: self.class(&note.class), ..note }).entry()
        {
            *body = Body::Control(control);
        }
        match body {
            Body::Control(Control::Settings(settings)) => self.settings(settings),
            Body::Control(Control::Snapshot(entry)) => entry.class = self.class(&entry.class),
            Body::Command(command) => {
                if let Some(class) = command.take_proposing_class() {
                    command.set_proposing_class(self.class(&class));
                }
            }
            Body::Control(_) | Body::Void(_) => {}
        }
    }

    /// The entry at position 0 of a seed that was created at `log_time`, and the settings in it.
    pub(super) fn seed_settings(&self, log_time: i64) -> (StoredEntry, Settings) {
        let mut settings = self.own.clone();
        // Schedules and subscriptions start with the engine, and the seed's requests must not be void.
        for class in settings.classes.values_mut() {
            class.extensions.subscriptions.clear();
        }
        settings.change_engine_settings(|engine| {
            engine.schedules = BTreeMap::new();
            engine.read_only = false;
        });
        self.settings(&mut settings);
        let entry = Entry {
            position: Position(0),
            log_time,
            body: Body::Control(Control::Settings(settings.clone())),
        };
        (StoredEntry { entry, mark: fingerprint(Bytes::new(), log_time) }, settings)
    }
}

/// Whether the adapter needs the classes at the export's end. Otherwise those at its start do.
pub(super) fn needs_final_classes(header: &Header, engine_settings: &Settings) -> bool {
    if renames_by_initial_classes(header, engine_settings.level()) {
        return false;
    }
    header
        .history()
        .is_some_and(|history| engine_settings.classes.keys().any(|class| !history.classes.contains(class)))
}

/// Whether the export and a log at `level` both lack [`LogCapability::ImportsFinalClasses`].
/// Such a log may hold an import already, which must keep the names with which it was first applied.
pub(super) fn renames_by_initial_classes(header: &Header, level: u32) -> bool {
    header
        .history()
        .is_some_and(|history| !LogCapability::ImportsFinalClasses.is_in(history.level.max(level)))
}

/// Checks that an engine with these `classes` can start from the export. `sources` is `None` if its snapshots are off.
/// `added` has the classes that start empty within the export.
pub(super) fn check_fit(
    header: &Header,
    exported: &Classes,
    added: &[String],
    first_position: Position,
    classes: &[String],
    sources: Option<&BTreeMap<String, Source>>,
) -> Result<(), Error> {
    let refuse = |why: String| Err(Error::Refused(why));
    if first_position < header.first_position {
        return refuse(format!(
            "the export needs a spec.import.firstPosition of at least {}, but the engine has {first_position}; create \
             the engine again",
            header.first_position
        ));
    }
    exported.check(classes)?;
    let states: Vec<(&String, &AppState)> = match (&header.content, classes) {
        (_, []) => return refuse("the log's settings list no class".into()),
        (Content::Seed { state: None, .. }, _) => Vec::new(),
        (Content::Seed { class: None, state: Some(state) }, [only]) => vec![(only, state)],
        (Content::Seed { class: Some(class), state: Some(state) }, _) if classes.contains(class) => {
            vec![(class, state)]
        }
        (Content::Seed { .. }, _) => {
            return refuse(format!(
                "the export must be for one of the classes {}; create it again with --class",
                classes.join(", ")
            ));
        }
        (Content::History(history), _) if history.snapshots.is_empty() => Vec::new(),
        (Content::History(history), _) => {
            let renamed = exported.renamed(classes);
            let mut states = Vec::new();
            for class in classes {
                let name = renamed.as_ref().map_or(class, |(old, _)| old);
                let Some(manifest) = history.snapshots.iter().find(|manifest| manifest.id.class == *name)
                else {
                    // Its start derives from another class's snapshot.
                    if added.contains(name)
                        && history.snapshots.iter().any(|manifest| classes.contains(&manifest.id.class))
                    {
                        continue;
                    }
                    return refuse(format!(
                        "the export has no snapshot of class {name}; run decree snapshot, and export again"
                    ));
                };
                states.push((class, &manifest.state));
            }
            states
        }
    };
    for (class, state) in states {
        let needed = match (state, sources.map(|sources| sources.get(class))) {
            (AppState::Commands { .. }, Some(_))
            | (AppState::Http { .. }, Some(Some(Source::Http { .. })))
            | (AppState::Volume { .. } | AppState::Blocks(_), Some(Some(Source::Volume {}))) => continue,
            (AppState::Commands { .. }, None) => "spec.snapshots",
            (AppState::Http { .. }, _) => "spec.snapshots and the class's snapshot.http",
            (AppState::Volume { .. } | AppState::Blocks(_), _) => {
                "spec.snapshots and the class's snapshot.volume"
            }
        };
        return refuse(format!(
            "the export has a snapshot of class {class}, which the engine cannot restore; set {needed}"
        ));
    }
    Ok(())
}
