//! The catalog of reasons: what each means, what to do about it, and which of four questions it answers.
//!
//! Each group has a file with one row for each reason. The conditions, `decree check`, the alerts and the index of the
//! troubleshooting page are all derived from those rows. A newer sidecar or operator can report a reason that is not here,
//! so callers must still show one that [`find`] does not know.

mod advice;
mod copies_differ;
mod data_at_risk;
mod normal;
mod not_serving;
mod row;

pub use row::{Reason, Trait};

/// The question that a reason answers, worst first. Normal states have no group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// Requests or events fail or wait.
    NotServing,
    /// Some result is wrong.
    CopiesDiffer,
    /// The next failure would lose something.
    DataAtRisk,
    /// There is something to improve.
    Advice,
}

impl Group {
    /// Every group, worst first.
    pub const ALL: &'static [Self] = &[Self::NotServing, Self::CopiesDiffer, Self::DataAtRisk, Self::Advice];

    /// The CamelCase name, which is also the type of the group's shared condition.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotServing => "NotServing",
            Self::CopiesDiffer => "CopiesDiffer",
            Self::DataAtRisk => "DataAtRisk",
            Self::Advice => "Advice",
        }
    }

    /// The heading under which the group is shown.
    pub fn title(self) -> &'static str {
        match self {
            Self::NotServing => "Not serving",
            Self::CopiesDiffer => "Copies differ",
            Self::DataAtRisk => "Data at risk",
            Self::Advice => "Advice",
        }
    }

    /// The user's question.
    pub fn question(self) -> &'static str {
        match self {
            Self::NotServing => "Do requests or events fail or wait?",
            Self::CopiesDiffer => "Is some result wrong?",
            Self::DataAtRisk => "Would the next failure lose something?",
            Self::Advice => "Is there something to improve?",
        }
    }

    /// The group's reasons, in alphabetical order.
    pub fn reasons(self) -> &'static [Reason] {
        match self {
            Self::NotServing => not_serving::ROWS,
            Self::CopiesDiffer => copies_differ::ROWS,
            Self::DataAtRisk => data_at_risk::ROWS,
            Self::Advice => advice::ROWS,
        }
    }

    /// The group of a reason. `None` for a normal state, and for an unknown reason.
    pub fn of(reason: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|group| group.reasons().iter().any(|row| row.name == reason))
    }
}

/// Every reason, by group, and then the normal states.
pub fn all() -> impl Iterator<Item = &'static Reason> {
    Group::ALL.iter().flat_map(|group| group.reasons()).chain(normal::ROWS)
}

/// Looks a reason up by its name.
pub fn find(reason: &str) -> Option<&'static Reason> {
    all().find(|row| row.name == reason)
}

/// Whether the reason is known and has this trait.
pub fn has(reason: &str, wanted: Trait) -> bool {
    find(reason).is_some_and(|row| row.traits.contains(&wanted))
}

/// The names of the reasons that have this trait.
pub fn with(wanted: Trait) -> impl Iterator<Item = &'static str> {
    all().filter(move |row| row.traits.contains(&wanted)).map(|row| row.name)
}

/// The reasons and messages in a condition. One that a group's reasons share has a line `Reason: message` for each.
pub fn in_condition<'a>(type_: &str, reason: &'a str, message: &'a str) -> Vec<(&'a str, &'a str)> {
    if Group::ALL.iter().all(|group| group.name() != type_) {
        return vec![(reason, message)];
    }
    message.lines().map(|line| line.split_once(": ").unwrap_or((reason, line))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_reason_has_one_row_with_whole_sentences_and_each_problem_a_remedy() {
        let mut names = BTreeSet::new();
        for Reason { name, meaning, remedy, .. } in all() {
            assert!(names.insert(name.to_lowercase()), "{name} is listed twice");
            assert!(meaning.ends_with('.') && remedy.is_none_or(|remedy| remedy.ends_with('.')), "{name}");
            assert!(remedy.is_some() || Group::of(name).is_none(), "{name} needs a remedy");
        }
        for group in Group::ALL {
            assert!(group.reasons().is_sorted_by_key(|row| row.name.to_lowercase()), "{group:?}");
            assert!(find(group.name()).is_none());
        }
    }

    #[test]
    fn no_later_problem_gets_a_condition_type_of_its_own() {
        const RELEASED: usize = 186;
        let problems = all().filter(|row| Group::of(row.name).is_some());
        let with_own_type = problems.filter(|row| !row.traits.contains(&Trait::SharedCondition));
        assert_eq!(with_own_type.count(), RELEASED, "give a new reason the trait SharedCondition");
        assert!(
            with(Trait::SharedCondition).all(|name| Group::of(name).is_some() && !has(name, Trait::OnGroup))
        );
    }

    #[test]
    fn an_urgent_reason_that_no_metric_has_names_its_alert() {
        for name in with(Trait::CheckOnly).filter(|name| Group::of(name) != Some(Group::Advice)) {
            let traits = find(name).unwrap().traits;
            assert!(traits.iter().any(|one| matches!(one, Trait::CoveredBy(_))), "{name}");
        }
    }

    #[test]
    fn only_a_shared_condition_is_split() {
        assert_eq!(
            in_condition("DataAtRisk", "A", "A: one: two\nB: three"),
            [("A", "one: two"), ("B", "three")]
        );
        assert_eq!(in_condition("Diverged", "Diverged", "A: one"), [("Diverged", "A: one")]);
    }
}
