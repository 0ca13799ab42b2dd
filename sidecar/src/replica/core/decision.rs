//! Decides the log's entries in order. The apply loop and the export of a snapshot's commands both use it, so a stored
//! command is exactly the one that was delivered.

use std::sync::Arc;

use decree_wire::attributes::name;
use decree_wire::command::{Command, Fingerprint, Identity};
use decree_wire::delivery::Place;
use decree_wire::document::skips::Skips;
use decree_wire::entry::{Body, Entry};
use decree_wire::heartbeat::Trouble;
use decree_wire::hook::{command_generator, encode_entropy};
use decree_wire::key::{Concurrency, Key, NoKey};
use decree_wire::level::LogCapability;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::{ClassSettings, EngineSettings, Settings};
use decree_wire::{ancestor, record, validity};

use super::idempotent::idempotent;
use super::identity::IdentityKey;
use super::schedules::{ActiveSchedules, Fired};
use super::step::{self, Action, Context};
use super::totals::{self, AppliedTotals};
use crate::app::Delivery;
use crate::log::{EntryFingerprint, StoredEntry};
use crate::protocol::call_entries::CallEntries;
use crate::protocol::calls::Recording;
use crate::protocol::erasure::Erasure;
use crate::protocol::note::Note;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::Record;
use crate::replica::schema::{ApplyResult, LastEntry};
use crate::snapshot::manifest::Lineage;

/// What decisions need to know about the agent and its log.
#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub(crate) engine: EngineName,
    pub(crate) class: String,
    /// The newest command version that the application understands.
    pub(crate) version: u32,
    /// The class accepts only replicated HTTP requests.
    pub(crate) replicates: bool,
    pub(crate) lineage: Lineage,
}

/// The epoch in which `position` was ordered, even in another engine, so that a replay gets the original seed.
pub(super) fn original_epoch<'a>(
    lineage: &'a Lineage,
    settings: &'a ActiveSettings,
    position: Position,
) -> &'a Incarnation {
    let imported = settings.engine.origin.as_ref().map_or(&[][..], |origin| &origin.epochs);
    ancestor::epoch_at(lineage.epoch_of(position), imported, position)
}

/// The log's settings, decoded for the agent's class.
#[derive(Debug)]
pub(crate) struct ActiveSettings {
    pub(crate) log: Settings,
    pub(crate) engine: EngineSettings,
    pub(crate) class: ClassSettings,
}

impl ActiveSettings {
    pub(crate) fn new(log: Settings, class: &str) -> Arc<Self> {
        let class = log.classes.get(class).cloned().unwrap_or_default();
        Arc::new(Self { engine: log.engine_settings(), class, log })
    }

    /// Whether any subscription selects from the class's events.
    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.class.extensions.subscriptions.is_empty()
    }

    /// The number of skipped commands up to `last`, including imported ones.
    pub(crate) fn skips_up_to(&self, skips: &Skips, last: Position) -> usize {
        let imported = self.engine.origin.iter().flat_map(|origin| &origin.skipped);
        imported.chain(skips.skipped.iter().map(|place| &place.position)).filter(|at| **at <= last).count()
    }
}

/// The state that decisions depend on, apart from the deduplication window. It is equal in all replicas of a class.
#[derive(Clone, Debug)]
pub(crate) struct LogState {
    /// Log time made monotonic.
    pub(crate) log_time: i64,
    /// The start of the deduplication window.
    pub(crate) floor: Position,
    pub(crate) call_entries: CallEntries,
    pub(crate) settings: Arc<ActiveSettings>,
    pub(crate) totals: Arc<AppliedTotals>,
    pub(crate) schedules: Arc<ActiveSchedules>,
    pub(crate) subscriptions: Ledger,
}

impl LogState {
    /// The state before the first entry. The log's first settings apply from its start.
    pub(crate) fn initial(settings: Arc<ActiveSettings>) -> Self {
        Self {
            log_time: 0,
            floor: Position(0),
            call_entries: CallEntries::default(),
            settings,
            totals: Arc::default(),
            schedules: Arc::default(),
            subscriptions: Ledger::default(),
        }
    }
}

/// An entry that is ready to be decided.
#[derive(Debug)]
pub(crate) struct Input {
    entry: Entry,
    mark: EntryFingerprint,
    /// Set if the entry is a command.
    identity: Option<(Identity, IdentityKey, Fingerprint)>,
}

impl Input {
    /// The key to look up in the deduplication window, if the entry is a command.
    pub(crate) fn key(&self) -> Option<&IdentityKey> {
        self.identity.as_ref().map(|(_, key, _)| key)
    }
}

/// An entry, and what every replica of the class does with it.
#[derive(Debug)]
pub(crate) struct Decided {
    /// A command is as this class receives it: Decree's own records are replaced, and entropy is added.
    input: Input,
    pub(crate) role: Arc<Role>,
    pub(super) action: Action,
    /// A pod of this class took the command's request.
    is_proposed_by_class: bool,
    /// Set if it is delivered, and may overlap commands with other keys.
    pub(crate) key: Option<Key>,
    /// Why it runs alone, if it is a command in a class with keys.
    pub(crate) no_key: Option<NoKey>,
    /// The entry's log time, made monotonic.
    pub(crate) log_time: i64,
    /// The start of the deduplication window after the entry.
    pub(crate) floor: Position,
    pub(crate) call_entries: CallEntries,
    /// It is a note about recorded calls.
    pub(super) is_call: bool,
    /// The settings in effect before the entry.
    pub(crate) settings: Arc<ActiveSettings>,
    /// The settings that take effect with it.
    pub(crate) new_settings: Option<Arc<ActiveSettings>>,
    /// The merged totals, if it is a new totals record. They advance even if the command is skipped.
    pub(crate) totals: Option<Arc<AppliedTotals>>,
    /// The schedules, if the entry changes them. They too advance even if the command is skipped.
    pub(crate) schedules: Option<Arc<ActiveSchedules>>,
    /// The same for the subscriptions.
    pub(crate) subscriptions: Option<Ledger>,
    /// The command that has caused the entry's first event, if it holds any.
    event_cause: Option<Position>,
    /// The length of what [`Self::remove_call_data`] has taken from the entry.
    pub(crate) removed_bytes: usize,
}

impl Decided {
    pub(crate) fn position(&self) -> Position {
        self.input.entry.position
    }

    pub(crate) fn last(&self) -> LastEntry {
        LastEntry { position: self.position(), mark: self.input.mark }
    }

    /// The log time as the backend assigned it.
    pub(crate) fn append_time(&self) -> i64 {
        self.input.entry.log_time
    }

    pub(crate) fn body(&self) -> &Body {
        &self.input.entry.body
    }

    /// Frees the recorded responses in the entry. The replica never reads them, because calls have their own reader.
    pub(super) fn remove_call_data(&mut self) {
        self.removed_bytes = Note::remove_call_data(&mut self.input.entry.body);
    }

    /// Whether the entry's command is skipped, in this engine or in one from which it was imported.
    pub(super) fn is_skipped(&self, skips: &Skips) -> bool {
        let position = self.position();
        skips.skips(self.role.lineage.epoch_of(position), position)
            || self.settings.engine.origin.as_ref().is_some_and(|origin| origin.skipped.contains(&position))
    }

    /// Whether the application receives the entry, unless it is skipped.
    pub(crate) fn is_delivered(&self) -> bool {
        self.action == Action::Deliver
    }

    /// The result of a command that is refused without a delivery.
    pub(crate) fn undelivered_result(&self) -> Option<ApplyResult> {
        match &self.action {
            Action::Duplicate(of) => Some(ApplyResult::Duplicate(*of)),
            Action::Reused(of) => Some(ApplyResult::Reused(*of)),
            Action::Void(why) => Some(ApplyResult::Void(why.clone())),
            _ => None,
        }
    }

    /// Whether its command may be delivered twice.
    pub(crate) fn is_idempotent(&self) -> bool {
        self.command().is_some_and(|command| idempotent(command, &self.settings.class))
    }

    /// What the application receives, if anything.
    pub(crate) fn delivery(&self) -> Option<Delivery<'_>> {
        let (command, (identity, ..)) = self.command().zip(self.input.identity.as_ref())?;
        let incarnation = original_epoch(&self.role.lineage, &self.settings, self.position());
        let place = Place { incarnation, position: self.position(), log_time: self.log_time };
        Some(Delivery { command, identity, place })
    }

    /// The command that the application receives, if any.
    pub(crate) fn command(&self) -> Option<&Command> {
        match self.body() {
            Body::Command(command) if self.is_delivered() => Some(command),
            _ => None,
        }
    }

    /// Which of the command's calls are recorded.
    pub(crate) fn recording(&self) -> Recording<'_> {
        Recording {
            upstreams: &self.settings.class.extensions.recorded,
            routed: Some(&self.settings.class.extensions.routed),
            direct: self.settings.class.extensions.deterministic.as_ref().map(|hook| &hook.direct),
            streamed: &self.settings.class.extensions.streamed,
            normalizes: self.settings.log.has(LogCapability::NormalizedCalls),
            batches_notes: self.settings.log.has(LogCapability::BatchedCallNotes),
            is_proposed_by_class: self.is_proposed_by_class,
            requires_mark: self.settings.class.extensions.concurrency.is_some(),
            has_key: self.key.is_some(),
            ..Recording::default()
        }
    }

    /// What the entry adds to the deduplication window.
    pub(crate) fn window_row(&self) -> Option<(IdentityKey, Fingerprint)> {
        let (_, key, fingerprint) = self.input.identity.as_ref()?;
        self.is_delivered().then_some((*key, *fingerprint))
    }

    /// The erasure that follows `last`, if the entry begins or extends one.
    pub(crate) fn erasure(&self, last: Option<Erasure>) -> Option<Erasure> {
        match self.event_cause {
            Some(cause) => last?.extend(cause, self.position()),
            None => Note::erasure(self.body())?.begin(last, self.position(), self.log_time),
        }
    }

    /// The settings in effect after the entry.
    pub(crate) fn settings_after(&self) -> &Arc<ActiveSettings> {
        self.new_settings.as_ref().unwrap_or(&self.settings)
    }

    /// Whether the entry adds this class, which starts empty there.
    pub(crate) fn starts_class(&self) -> bool {
        self.new_settings.as_ref().is_some_and(|new| new.class.extensions.starts_now)
            && !self.settings.log.classes.contains_key(&self.role.class)
    }

    /// Why a replica halts before the entry, if it does.
    pub(crate) fn trouble(&self) -> Option<&Trouble> {
        match &self.action {
            Action::Halt(trouble) | Action::HaltAll(trouble) => Some(trouble),
            _ => None,
        }
    }

    /// Whether the entry starts a new digest generation, which forgets every earlier difference.
    pub(crate) fn resets_digest(&self) -> bool {
        self.settings_after().class.digest_generation > self.settings.class.digest_generation
    }
}

/// Follows the log's state from entry to entry.
#[derive(Debug)]
pub(crate) struct Decider {
    role: Arc<Role>,
    state: LogState,
    /// The keys that a backtest checks. They replace those of every settings entry.
    proposed_keys: Option<Concurrency>,
}

impl Decider {
    pub(crate) fn new(role: Role, state: LogState) -> Self {
        Self { role: Arc::new(role), state, proposed_keys: None }
    }

    pub(super) fn propose_keys(&mut self, keys: Option<Concurrency>) {
        if keys.is_some() {
            self.proposed_keys = keys;
            self.adopt(self.state.settings.log.clone());
        }
    }

    fn adopt(&mut self, settings: Settings) {
        self.state.settings = ActiveSettings::new(settings, &self.role.class);
        if let Some((keys, new)) = self.proposed_keys.as_ref().zip(Arc::get_mut(&mut self.state.settings)) {
            new.class.extensions.concurrency = Some(keys.clone());
        }
    }

    /// The state after the last decided entry.
    pub(crate) fn state(&self) -> &LogState {
        &self.state
    }

    pub(super) fn log_time(&self) -> i64 {
        self.state.log_time
    }

    /// Normalizes the next entry for the log's level and version, and derives its identity.
    pub(crate) fn identify(&self, stored: StoredEntry) -> Input {
        self.identify_with(stored, Command::fingerprint)
    }

    /// Decides the next entry as if its identity were new. That compares no fingerprint, so none is computed, and the
    /// result must not be written to the journal.
    pub(crate) fn decide_without_deduplication(&mut self, stored: StoredEntry) -> Decided {
        self.decide(self.identify_with(stored, |_| Fingerprint([0; 32])), None)
    }

    fn identify_with(
        &self,
        StoredEntry { mut entry, mark }: StoredEntry,
        fingerprint: fn(&Command) -> Fingerprint,
    ) -> Input {
        let settings = &self.state.settings.log;
        record::restrict_to_level(&mut entry.body, settings.level());
        step::cap_version(&mut entry, settings);
        let identity = step::identity(&entry, self.context(entry.position), fingerprint).map(
            |(identity, fingerprint)| {
                let key = IdentityKey::of(&identity);
                (identity, key, fingerprint)
            },
        );
        Input { entry, mark, identity }
    }

    /// Decides the next entry. `earlier` is the last command that is known to have its identity.
    pub(crate) fn decide(&mut self, mut input: Input, earlier: Option<(Position, Fingerprint)>) -> Decided {
        let position = input.entry.position;
        // Ignore rows below the floor, and rows that a replay has not reached yet.
        let earlier = earlier.filter(|(at, _)| (self.state.floor..position).contains(at));
        let fingerprint = input.identity.as_ref().map(|(.., fingerprint)| *fingerprint);
        let action = step::step(&input.entry, fingerprint, earlier, self.context(position));

        let settings = Arc::clone(&self.state.settings);
        self.state.log_time = self.state.log_time.max(input.entry.log_time);
        let is_call = Note::is_about_calls(&input.entry.body);
        let is_uncounted = (is_call || Note::is_about_acknowledgments(&input.entry.body))
            && settings.log.has(LogCapability::UncountedCalls);
        let start = self.state.call_entries.advance(position, is_uncounted, &settings.log);
        self.state.floor = self.state.floor.max(start);
        let is_proposed_by_class = matches!(&input.entry.body,
            Body::Command(command) if command.proposing_class() == Some(self.role.class.as_str()));
        let is_addressed = self.take_address(&mut input.entry.body);
        let earlier_schedules = Arc::clone(&self.state.schedules);
        let action = self.fire_schedule(&mut input).unwrap_or(action);
        let event_cause = Record::read(&input.entry.body).and_then(|record| record.first_cause());
        let (action, subscriptions) = self.follow_subscriptions(action, &mut input);
        let (action, totals) = self.merge_totals(action, &mut input.entry.body);
        let action = match (&input.entry.body, &settings.class.extensions.receive) {
            // It gets no result and no row in the window, so the class's own clients can still use its ID.
            (Body::Command(command), Some(receive))
                if !(is_addressed || command.is_import() || receive.selects(command)) =>
            {
                Action::Pass
            }
            _ => action,
        };
        if let (Action::Deliver, Body::Command(command)) = (&action, &mut input.entry.body)
            && let Some(hook) = &settings.class.extensions.deterministic
            && let Some(key) = &hook.key
        {
            // As part of the command it reaches a snapshot's stored commands, whose restore then needs no key.
            let entropy = key.entropy(original_epoch(&self.role.lineage, &settings, position), position);
            let generator =
                command_generator(hook.generator, settings.class.extensions.concurrency.is_some());
            command.extensions.insert(name::ENTROPY.to_owned(), encode_entropy(generator, entropy));
        }
        if let (Action::Deliver, Body::Command(command)) = (&action, &mut input.entry.body)
            && settings.class.extensions.omit_invalid_attributes
        {
            validity::remove_invalid(command);
        }
        let (action, new_settings) = match action {
            Action::Settings(adopted) => {
                self.state.schedules = Arc::new(earlier_schedules.adopt(&adopted, self.state.log_time));
                self.adopt(adopted);
                (Action::Pass, Some(Arc::clone(&self.state.settings)))
            }
            action => (action, None),
        };
        let key = match (&action, &input.entry.body, &settings.class.extensions.concurrency) {
            (Action::Deliver, Body::Command(command), Some(concurrency)) if totals.is_none() => {
                Some(concurrency.try_key_of(command))
            }
            _ => None,
        };
        let LogState { log_time, floor, .. } = self.state;
        Decided {
            input,
            role: Arc::clone(&self.role),
            action,
            is_proposed_by_class,
            key: key.and_then(Result::ok),
            no_key: key.and_then(Result::err),
            log_time,
            floor,
            call_entries: self.state.call_entries.clone(),
            is_call,
            settings,
            new_settings,
            totals,
            subscriptions,
            event_cause,
            removed_bytes: 0,
            schedules: (self.state.schedules != earlier_schedules).then(|| Arc::clone(&self.state.schedules)),
        }
    }

    /// Removes a command's proposing class. Returns whether the entry is exempt from this class's filter: it is from the
    /// class's own client, or its subscription says who receives it.
    fn take_address(&self, body: &mut Body) -> bool {
        let Body::Command(command) = body else { return false };
        command.take_proposing_class().is_some_and(|class| class == self.role.class)
            || command.is_subscription_record()
    }

    /// Decides the entry if it is a trigger, and replaces an accepted one with the scheduled command. The trigger's own
    /// ID has no effect.
    fn fire_schedule(&mut self, Input { entry, identity: slot, .. }: &mut Input) -> Option<Action> {
        let record = match &mut entry.body {
            Body::Command(record) if record.is_trigger() => record,
            _ => return None,
        };
        let LogState { log_time, settings, schedules: active, .. } = &mut self.state;
        if step::refusal(&settings.engine, entry.position).is_some() {
            return Some(Action::Pass);
        }
        Some(match active.fire(record, &settings.log, *log_time) {
            Ok(Some(Fired { schedules, identity, command })) => {
                let key = IdentityKey::of_scheduled(&identity);
                *slot = Some((identity, key, command.fingerprint()));
                *active = Arc::new(schedules);
                *record = command;
                Action::Deliver
            }
            Ok(None) => Action::Pass,
            Err(why) => Action::Void(why),
        })
    }

    /// Decides the entry if it is a subscription's record, and replaces one for this class with its event. That is delivered
    /// even in a read-only log. Also returns the ledger, if the entry changes it.
    fn follow_subscriptions(
        &mut self,
        action: Action,
        Input { entry, identity: slot, .. }: &mut Input,
    ) -> (Action, Option<Ledger>) {
        let change = self.state.subscriptions.observe(entry);
        let ledger = change.as_ref().map(|_| self.state.subscriptions.clone());
        let record = match &mut entry.body {
            Body::Command(record) if record.is_subscription_record() => record,
            _ => return (action, ledger),
        };
        let action =
            match change.and_then(|change| change.delivery).filter(|(class, _)| *class == self.role.class) {
                None => Action::Pass,
                Some((_, command)) if self.role.replicates && command.request.is_none() => {
                    Action::Void("the subscription has no path, which this class requires".into())
                }
                Some((_, command)) => {
                    let key = IdentityKey::of_event(entry.position);
                    *slot = command
                        .proposed_identity(&self.role.engine)
                        .map(|identity| (identity, key, command.fingerprint()));
                    *record = Command { version: self.state.settings.log.version, ..command };
                    Action::Deliver
                }
            };
        (action, ledger)
    }

    /// If the entry is a new totals record, merges it and replaces it with the command that this class receives.
    fn merge_totals(&mut self, action: Action, body: &mut Body) -> (Action, Option<Arc<AppliedTotals>>) {
        let record = match body {
            Body::Command(record) if record.is_totals() && action == Action::Deliver => record,
            _ => return (action, None),
        };
        let LogState { log_time, settings, totals, .. } = &mut self.state;
        match totals::merge(totals, record, &settings.log, *log_time) {
            Ok(merged) => *totals = Arc::new(merged),
            Err(why) => return (Action::Void(why), None),
        }
        let action = totals::delivery(record, totals, self.role.replicates).map_or(Action::Pass, |command| {
            *record = command;
            Action::Deliver
        });
        (action, Some(Arc::clone(totals)))
    }

    fn context(&self, position: Position) -> Context<'_> {
        Context {
            engine: &self.role.engine,
            version: self.role.version,
            incarnation: original_epoch(&self.role.lineage, &self.state.settings, position),
            replicates: self.role.replicates,
            floor: self.state.floor,
            call_entries: self.state.call_entries.count(),
            settings: &self.state.settings.log,
            shared: &self.state.settings.engine,
        }
    }
}
