//! Builds the conditions of an engine's or a group's status. No I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use crate::model::conditions::{Alert, Problem, Resolution};
use crate::model::reasons::{self, Group, Trait};

pub(super) const READY: &str = "Ready";
pub(super) const RECONCILING: &str = "Reconciling";
pub(super) const STALLED: &str = "Stalled";
/// The reason of `ReadOnly=False`. Planners report it as a warning.
pub(super) const READ_ONLY_PENDING: &str = "ReadOnlyPending";

/// The condition of this type, if its status is `True`.
pub(super) fn find_true<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_ && condition.status == "True")
}

pub(super) fn is_true(conditions: &[Condition], type_: &str) -> bool {
    find_true(conditions, type_).is_some()
}

/// Whether a group's reasons share this condition type.
pub(super) fn is_shared(type_: &str) -> bool {
    Group::ALL.iter().any(|group| group.name() == type_)
}

/// The reasons and messages that the shared conditions have gained.
pub(super) fn new_shared_reasons<'a>(
    previous: &[Condition],
    current: &'a [Condition],
) -> Vec<(&'a str, &'a str)> {
    fn shared(conditions: &[Condition]) -> impl Iterator<Item = (&str, &str)> {
        let shared = conditions.iter().filter(|condition| is_shared(&condition.type_));
        shared.flat_map(|Condition { type_, reason, message, .. }| {
            reasons::in_condition(type_, reason, message)
        })
    }
    shared(current).filter(|(reason, _)| shared(previous).all(|(earlier, _)| earlier != *reason)).collect()
}

/// Collects the conditions of a new status.
pub(super) struct Conditions<'a> {
    previous: &'a [Condition],
    generation: Option<i64>,
    now: Timestamp,
    new: Vec<Condition>,
}

/// Chooses the text that follows a message when another is appended to it.
pub(super) type Separator = fn(&str) -> &'static str;

impl<'a> Conditions<'a> {
    pub(super) fn new(previous: &'a [Condition], generation: Option<i64>, now: Timestamp) -> Self {
        Self { previous, generation, now, new: Vec::new() }
    }

    /// Adds a condition. It keeps its previous transition time unless its status changes.
    pub(super) fn push(&mut self, type_: &str, is_true: bool, reason: &str, message: String) {
        let status = if is_true { "True" } else { "False" };
        let previous = self.previous.iter().find(|c| c.type_ == type_ && c.status == status);
        self.new.push(Condition {
            type_: type_.into(),
            status: status.into(),
            reason: reason.into(),
            message,
            observed_generation: self.generation,
            last_transition_time: previous.map_or(Time(self.now), |c| c.last_transition_time.clone()),
        });
    }

    /// If there are problems, adds `Ready=False` and either `Stalled` or `Reconciling`, as kstatus expects.
    pub(super) fn push_not_ready(&mut self, problems: &[Problem], separator: Separator) {
        let stalled = problems.iter().find(|problem| problem.cure == Resolution::Person);
        let Some(Problem { reason, .. }) = stalled.or(problems.first()) else { return };
        let messages = problems.iter().map(|problem| problem.message.clone());
        let message = messages.reduce(|all, next| join(&all, &next, separator)).unwrap_or_default();
        self.push(READY, false, reason, message.clone());
        self.push(if stalled.is_some() { STALLED } else { RECONCILING }, true, reason, message);
    }

    /// Adds a condition for each problem and warning, and returns all of them sorted by type. A type may
    /// appear only once, so the messages of duplicates are merged.
    pub(super) fn finish<'b>(
        mut self,
        problems: &[Problem],
        alerts: impl IntoIterator<Item = &'b Alert>,
        separator: Separator,
    ) -> Vec<Condition> {
        for Problem { reason, message, .. } in problems {
            self.push_reason(reason, message);
        }
        for Alert { reason, message } in alerts {
            self.push_reason(reason, message);
        }
        self.new.sort_by(|a, b| a.type_.cmp(&b.type_));
        self.new.dedup_by(|later, first| {
            let is_duplicate = later.type_ == first.type_;
            if is_duplicate {
                let separator: Separator = if is_shared(&first.type_) { |_| "\n" } else { separator };
                first.message = join(&first.message, &later.message, separator);
            }
            is_duplicate
        });
        self.new
    }

    /// Adds a reason's own condition, or its line of the condition that its group shares.
    fn push_reason(&mut self, reason: &str, message: &str) {
        match Group::of(reason).filter(|_| reasons::has(reason, Trait::SharedCondition)) {
            Some(group) => {
                self.push(group.name(), true, reason, format!("{reason}: {}", message.replace('\n', " ")))
            }
            None => self.push(reason, true, reason, message.to_owned()),
        }
    }

    /// Returns the added conditions and the previous ones of all other types, sorted by type.
    pub(super) fn merge(self) -> Vec<Condition> {
        let mut merged = self.previous.to_vec();
        merged.retain(|previous| self.new.iter().all(|new| new.type_ != previous.type_));
        merged.extend(self.new);
        merged.sort_by(|a, b| a.type_.cmp(&b.type_));
        merged
    }
}

fn join(message: &str, next: &str, separator: Separator) -> String {
    format!("{message}{}{next}", separator(message))
}

/// Conditions with these types and statuses, for tests. Each reason is the type followed by the status.
#[cfg(test)]
pub(super) fn example(types: &[(&str, &str)]) -> Vec<Condition> {
    let mut conditions = Conditions::new(&[], None, Timestamp::UNIX_EPOCH);
    for (type_, status) in types {
        conditions.push(type_, *status == "True", &format!("{type_}{status}"), String::new());
    }
    conditions.new
}

/// The type, status and reason of each condition, for tests.
#[cfg(test)]
pub(super) fn summary(conditions: &[Condition]) -> Vec<(&str, &str, &str)> {
    conditions.iter().map(|c| (c.type_.as_str(), c.status.as_str(), c.reason.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_reasons_share_the_condition_of_their_group() {
        let alerts = ["LogDamaged", "LogEphemeral", "LogConflict", "MembersRefused"]
            .map(|reason| Alert { reason, message: "one\ntwo".into() });
        let conditions = Conditions::new(&[], None, Timestamp::UNIX_EPOCH).finish(&[], &alerts, |_| " ");
        let expected = [
            ("CopiesDiffer", "True", "LogConflict"),
            ("DataAtRisk", "True", "LogDamaged"),
            ("LogEphemeral", "True", "LogEphemeral"),
        ];
        assert_eq!(summary(&conditions), expected);
        assert_eq!(conditions[1].message, "LogDamaged: one two\nMembersRefused: one two");
    }
}
