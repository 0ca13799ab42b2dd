//! Decides entries again, for every class, with the replicas' own decider.

use decree_wire::command::{Command, Fingerprint, Identity};
use decree_wire::entry::{Body, Entry};

use super::query::Error;
use super::scan::Scan;
use super::story::CommandResult;
use crate::log::StoredEntry;
use crate::replica::{ApplyResult, Decided, Decider, IdentityKey, LogState};

/// An entry, and what each class does with it.
pub(super) struct Decision {
    pub(super) entry: Entry,
    /// The log time, made monotonic if the log's state is known.
    pub(super) time: i64,
    /// Set if the entry itself is the command.
    identity: Option<Identity>,
    pub(super) classes: Vec<(Verdict, Option<Decided>)>,
}

/// A class's decision, before its outcome is known.
pub(super) struct Verdict {
    pub(super) class: String,
    /// [`CommandResult::Ordered`] if the class receives the command.
    pub(super) result: CommandResult,
    /// The command is known not to repeat an ID.
    pub(super) is_first: bool,
}

impl Decision {
    /// For a trigger or an event, this is the command that replaces it.
    pub(super) fn command(&self) -> Option<(&Identity, &Command)> {
        if let (Some(identity), Body::Command(command)) = (&self.identity, &self.entry.body) {
            return Some((identity, command));
        }
        let delivery = self.classes.iter().find_map(|(_, decided)| decided.as_ref()?.delivery())?;
        Some((delivery.identity, delivery.command))
    }

    /// Whether a client sent the entry, or a class receives or voids it.
    pub(super) fn is_command(&self) -> bool {
        self.command().is_some_and(|(_, command)| !command.is_totals())
            || self.classes.iter().any(|(verdict, _)| verdict.result != CommandResult::Filtered)
    }
}

pub(super) struct Deciders<'a> {
    scan: &'a Scan<'a>,
    /// `None` if the log's state is unknown.
    shared: Option<Decider>,
    /// Empty until needed, and after the settings have changed.
    classes: Vec<(String, Decider)>,
}

impl<'a> Deciders<'a> {
    pub(super) fn new(scan: &'a Scan<'a>, state: Option<&LogState>) -> Self {
        Self { scan, shared: state.map(|state| scan.facts.shared_decider(state)), classes: Vec::new() }
    }

    pub(super) fn state(&self) -> Option<&LogState> {
        self.shared.as_ref().map(Decider::state)
    }

    /// Moves past an entry whose decision is not needed.
    pub(super) fn pass(&mut self, stored: StoredEntry) {
        self.classes.clear();
        if let Some(shared) = &mut self.shared {
            shared.decide_without_deduplication(stored);
        }
    }

    pub(super) fn decide(&mut self, stored: StoredEntry) -> Result<Decision, Error> {
        let facts = self.scan.facts;
        let position = stored.entry.position;
        let command = match &stored.entry.body {
            Body::Command(command)
                if !(command.is_trigger() || command.is_subscription_record() || command.is_import()) =>
            {
                Some(command)
            }
            _ => None,
        };
        let epoch =
            decree_wire::ancestor::epoch_at(facts.lineage.epoch_of(position), &facts.origin.epochs, position);
        let identity = command.map(|command| command.identity(&facts.origin.engine, epoch, position));
        let find = |identity: &Identity| self.scan.source.find(&IdentityKey::of(identity), position.next());
        let found = identity.as_ref().map(find).transpose()?.flatten();
        let is_in_window = found.is_some_and(|(at, _)| at == position);
        let is_skipped = facts.origin.skipped.contains(&position);

        let Some(shared) = &mut self.shared else {
            let result = match &stored.entry.body {
                Body::Void(why) => CommandResult::Void { why: why.clone() },
                _ if identity.is_none() => CommandResult::Filtered,
                _ if is_skipped => CommandResult::Skipped,
                _ if is_in_window => CommandResult::Ordered,
                _ => CommandResult::Unknown,
            };
            let own_class =
                facts.class.clone().map(|class| (Verdict { class, result, is_first: is_in_window }, None));
            let time = stored.entry.log_time;
            let classes = own_class.into_iter().collect();
            return Ok(Decision { entry: stored.entry, time, identity, classes });
        };
        let state = shared.state();
        if self.classes.is_empty() {
            let named = &state.settings.log.classes;
            let fallback = if named.is_empty() { facts.class.as_ref() } else { None };
            let names = named.keys().chain(fallback);
            self.classes = names.map(|name| (name.clone(), facts.decider(name, state))).collect();
        }
        let window_is_whole = (facts.class.as_ref().and_then(|class| state.settings.log.classes.get(class)))
            .is_none_or(|class| class.extensions.receive.is_none() && !class.extensions.starts_now);
        let mut classes = Vec::new();
        for (class, decider) in &mut self.classes {
            let owns_window = facts.class.as_deref() == Some(class.as_str());
            let earlier = found.filter(|(_, fingerprint)| {
                !is_in_window
                    && (owns_window
                        || command.is_some_and(|command| has_received(decider, command, fingerprint)))
            });
            let decided = match earlier {
                Some(_) => decider.decide(decider.identify(stored.clone()), earlier),
                None => decider.decide_without_deduplication(stored.clone()),
            };
            let is_first = command.is_none_or(|command| command.id.is_none())
                || is_in_window && (owns_window || window_is_whole);
            classes.push((
                Verdict { class: class.clone(), result: result(&decided, is_skipped), is_first },
                Some(decided),
            ));
        }
        let entry = stored.entry.clone();
        let decided = shared.decide_without_deduplication(stored);
        if decided.new_settings.is_some() {
            self.classes.clear();
        }
        Ok(Decision { entry, time: decided.log_time, identity, classes })
    }
}

/// Whether the decider's class also received the earlier command with the ID of `command`.
fn has_received(decider: &Decider, command: &Command, earlier: &Fingerprint) -> bool {
    let class = &decider.state().settings.class.extensions;
    !class.starts_now
        && class.receive.iter().all(|receive| receive.selects(command) && command.fingerprint() == *earlier)
}

fn result(decided: &Decided, is_skipped: bool) -> CommandResult {
    match decided.undelivered_result() {
        Some(ApplyResult::Duplicate(of)) => CommandResult::Duplicate { of },
        Some(ApplyResult::Reused(of)) => CommandResult::Reused { of },
        Some(ApplyResult::Void(why)) => CommandResult::Void { why },
        _ if decided.command().is_none() => CommandResult::Filtered,
        _ if is_skipped => CommandResult::Skipped,
        _ => CommandResult::Ordered,
    }
}
