//! Appends to the in-memory log on simulated time, and keeps the models and the disputes up to date.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::log::{Error, Log, NewEntry, Reader};
use decree_sidecar::simulation;
use decree_wire::control::Control;
use decree_wire::position::{Incarnation, Position};
use decree_wire::snapshot::{SnapshotEntry, Step};

use crate::damage::Subject;
use crate::model::KEY_ATTRIBUTE;
use crate::process::Process;
use crate::scenario::{LONG_TURN_CLASS, Level, class_named};
use crate::world::World;
use crate::{disputes, handovers, long_turns, subscriptions};

pub(crate) fn append(world: &mut World, entry: &NewEntry) -> Position {
    commit(world, entry, simulation::now())
}

/// Appends an entry that has been under way since `sent`.
fn commit(world: &mut World, entry: &NewEntry, sent: Duration) -> Position {
    let record = entry.record().expect("the entry fits in a record");
    world.fingerprint(record.value.as_deref().unwrap_or_default());
    let position = world.log.append_record(record, simulation::now().as_millis() as i64);
    match entry {
        NewEntry::Command(record) if record.is_subscription_record() => {
            subscriptions::observe(world, position, record, sent)
        }
        NewEntry::Command(command) => {
            // The letters before a key's number vary only in their spelling.
            let key =
                command.extensions.get(KEY_ATTRIBUTE).map(|key| key.trim_start_matches(char::is_alphabetic));
            tracing::info!(%position, id = command.id, ?key, payload = ?command.payload, "appended a command");
            let floor = world.window.start(position, world.scenario.dedup.window);
            for (model, class) in world.models.iter_mut().zip(&world.scenario.classes) {
                model.keys.0.extend(class.concurrency.and(key).map(|key| (position, key.to_owned())));
                model.append(position, command.id.as_deref().unwrap_or_default(), floor);
            }
        }
        NewEntry::Control(Control::Snapshot(SnapshotEntry { agent, class, step, .. })) => {
            tracing::info!(%position, "appended {step:.12?}");
            if let Step::Digest { round, .. } = step
                && let Some(class) = class_named(class)
                && world.models[class].state().iter().rev().take_while(|(at, _)| at > round).count() >= 10
            {
                world.count("votes that are ten commands late");
            }
            if let Step::Digest { round, hash } = step
                && let Some(class) = class_named(class)
            {
                if class == LONG_TURN_CLASS {
                    world.long_turns.rounds.push(*round);
                }
                disputes::observe(world, class, position, (Subject::Vote, *round), agent, hash.clone(), None);
            }
        }
        NewEntry::Control(Control::Barrier(barrier)) => {
            if world.scenario.level == Level::Newest {
                world.window.observe_note(position, &barrier.agent, world.scenario.dedup.window);
            }
            disputes::observe_note(world, position, &barrier.agent);
            long_turns::observe_note(world, &barrier.agent);
            handovers::observe(world, position, &barrier.agent);
            subscriptions::observe_note(world, position, &barrier.agent);
        }
        NewEntry::Control(_) => {}
    }
    position
}

/// Records that the entries before `start` are deleted, and checks that no unsent event was among them.
pub(crate) fn observe_trim(world: &mut World, start: Position) {
    world.count("trims");
    subscriptions::check_trim(world, start);
    world.log_start = start;
    world.has_lost_data = true;
}

/// One sidecar's connection to the log.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) process: Arc<Process>,
    pub(crate) log: MemoryLog,
}

#[async_trait]
impl Log for Connection {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        self.log.head().await?;
        let sent = simulation::now();
        let appending = self.process.perform("crashes at a log append", || {
            let mut world = self.process.world.lock();
            let position = commit(&mut world, entry, sent);
            let rate = world.scenario.delivery_failure_rate;
            if world.injects(rate) {
                Err(Error::Unknown("the acknowledgment was lost".into()))
            } else {
                Ok(position)
            }
        });
        appending.await
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        self.log.read(from).await
    }

    async fn earliest(&self) -> Result<Position, Error> {
        self.log.earliest().await
    }

    async fn head(&self) -> Result<Position, Error> {
        self.process.delay().await;
        self.log.head().await
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.log.incarnation().await
    }

    async fn trim(&self, _: Position) -> Result<(), Error> {
        Err(Error::Invalid("only the simulation trims the log".into()))
    }
}
