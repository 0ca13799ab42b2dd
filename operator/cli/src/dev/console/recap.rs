//! Remembers the findings of a run, so that it can repeat them at its end. The applications' output buries them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use decree_operator::model::reasons::{self, Group};

use crate::util::output::excerpt;

const MAX_REMEMBERED: usize = 200;
/// Limits on the lines, and on the characters in each, for current findings and for those that have ended.
const MAX_CURRENT: usize = 10;
const CURRENT_LENGTH: usize = 700;
const MAX_ENDED: usize = 5;
const ENDED_LENGTH: usize = 100;

static RECAP: Mutex<Recap> = Mutex::new(Recap(Vec::new()));

/// What a finding is about, which decides when it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::dev) enum Topic {
    /// The application's code or the run's flags. It never ends.
    Run,
    /// A problem that an agent reports.
    Trouble { agent: String, reason: String },
    /// The hook of a class.
    Hook(String),
    /// The last handover of a class.
    Handover(String),
    /// The subscriptions to the events of a class.
    Subscriptions(String),
    /// A difference between the copies of a class.
    Difference(String, Compared),
    /// A difference that a resync has repaired.
    Repaired,
}

/// What shows a difference between copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::dev) enum Compared {
    Digests,
    StateChecks,
    /// Reads and headers, which no hash covers.
    Samples,
}

struct Entry {
    group: Group,
    topic: Topic,
    text: String,
    is_current: bool,
}

/// The findings in the order in which they were printed.
#[derive(Default)]
pub(in crate::dev) struct Recap(Vec<Entry>);

/// The findings of this run.
pub(in crate::dev) fn recap() -> MutexGuard<'static, Recap> {
    RECAP.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recap {
    pub(in crate::dev) fn add(&mut self, group: Group, topic: Topic, text: &str) {
        let text = excerpt(&text.lines().map(str::trim).collect::<Vec<_>>().join(" "), CURRENT_LENGTH);
        if let Some(old) = self.0.iter_mut().find(|old| old.topic == topic && old.is_updated_by(&text)) {
            old.text = text;
            old.is_current = true;
            return;
        }
        self.0.push(Entry { group, topic, text, is_current: true });
        if self.0.len() > MAX_REMEMBERED {
            self.0.sort_by_key(Entry::rank);
            self.0.pop();
        }
    }

    /// Adds a finding under the group of its reason, unless that is a normal state.
    pub(in crate::dev) fn add_reason(&mut self, reason: &str, topic: Topic, text: &str) {
        match Group::of(reason) {
            Some(group) => self.add(group, topic, text),
            None if reasons::find(reason).is_none() => self.add(Group::NotServing, topic, text),
            None => {}
        }
    }

    /// Ends the findings about `topic`, or resumes them. A difference that returns is not printed again.
    pub(in crate::dev) fn set_current(&mut self, topic: &Topic, is_current: bool) {
        for entry in self.0.iter_mut().filter(|entry| entry.topic == *topic) {
            entry.is_current = is_current;
        }
    }

    /// Keeps exactly those troubles of an agent current whose reasons it still reports.
    pub(in crate::dev) fn update_troubles(&mut self, name: &str, reported: &[&str]) {
        for entry in &mut self.0 {
            if let Topic::Trouble { agent, reason } = &entry.topic
                && agent == name
                && !reported.contains(&reason.as_str())
            {
                entry.is_current = false;
            }
        }
    }

    /// Marks the differences of a repaired class as ended. A later difference is a new finding.
    pub(in crate::dev) fn end_differences(&mut self, repaired_class: &str) {
        for entry in &mut self.0 {
            if matches!(&entry.topic, Topic::Difference(class, _) if class == repaired_class) {
                entry.topic = Topic::Repaired;
                entry.is_current = false;
            }
        }
    }

    /// The lines to print, worst first. Empty if there were no findings.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut sorted: Vec<_> = self.0.iter().collect();
        sorted.sort_by_key(|entry| entry.rank());
        let mut distinct: Vec<&Entry> = Vec::new();
        for entry in sorted {
            if !distinct.iter().any(|earlier| earlier.is_like(entry)) {
                distinct.push(entry);
            }
        }
        let (current, ended): (Vec<_>, Vec<_>) = distinct.into_iter().partition(|entry| entry.is_current);
        let current = current.into_iter().map(|entry| self.describe(entry)).collect();
        let ended = ended.into_iter().map(|entry| excerpt(&entry.text, ENDED_LENGTH)).collect();
        [
            list("Findings of this run, worst first. The details are above.", current, MAX_CURRENT),
            list("Findings that ended during this run:", ended, MAX_ENDED),
        ]
        .concat()
    }

    /// Names the other agents that have the same trouble.
    fn describe(&self, entry: &Entry) -> String {
        let alike = self
            .0
            .iter()
            .filter(|other| other.is_current && other.topic != entry.topic && other.is_like(entry));
        let agents: Vec<_> = alike.filter_map(Entry::trouble).map(|(agent, _)| agent).collect();
        if agents.is_empty() {
            return entry.text.clone();
        }
        format!("{} (also {})", entry.text, agents.join(", "))
    }
}

impl Entry {
    /// What never ends comes first in its group, because it is often the cause of the rest.
    fn rank(&self) -> (bool, Group, bool) {
        (!self.is_current, self.group, self.topic != Topic::Run)
    }

    /// Whether a later text about the same topic describes the same finding.
    fn is_updated_by(&self, text: &str) -> bool {
        match self.topic {
            Topic::Trouble { .. } | Topic::Hook(_) | Topic::Handover(_) => true,
            // These begin with `Reason: Subscription name`, and the rest changes with each attempt.
            Topic::Subscriptions(_) => self.text.split(' ').take(3).eq(text.split(' ').take(3)),
            Topic::Run | Topic::Difference(..) | Topic::Repaired => self.text == text,
        }
    }

    /// The agent and the reason.
    fn trouble(&self) -> Option<(&str, &str)> {
        match &self.topic {
            Topic::Trouble { agent, reason } => Some((agent, reason)),
            _ => None,
        }
    }

    fn is_like(&self, other: &Self) -> bool {
        match self.trouble().zip(other.trouble()) {
            Some(((_, reason), (_, other_reason))) => reason == other_reason,
            None => self.text == other.text,
        }
    }
}

fn list(heading: &str, items: Vec<String>, limit: usize) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![heading.to_owned()];
    lines.extend(items.iter().take(limit).map(|item| format!("  - {item}")));
    if items.len() > limit {
        lines.push("  More are above.".into());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_trouble(recap: &mut Recap, agent: &str, reason: &str) {
        let topic = Topic::Trouble { agent: agent.into(), reason: reason.into() };
        recap.add_reason(reason, topic, &format!("{agent}: {reason}"));
    }

    fn text(recap: &Recap) -> String {
        let lines = recap.lines().join("\n");
        lines
            .replace("Findings of this run, worst first. The details are above.", "current")
            .replace("Findings that ended during this run:", "ended")
            .replace("\n  - ", " | ")
    }

    #[test]
    fn findings_are_repeated_once_and_worst_first_without_normal_states() {
        let mut recap = Recap::default();
        add_trouble(&mut recap, "a", "CatchingUp");
        assert_eq!(text(&recap), "");
        for _ in 0..2 {
            recap.add(Group::Advice, Topic::Run, "pass:\n  --flag");
            recap.add(Group::CopiesDiffer, Topic::Run, "SHARED FILE");
            add_trouble(&mut recap, "a", "Poisoned");
            add_trouble(&mut recap, "b", "Poisoned");
            add_trouble(&mut recap, "b", "Later");
        }
        assert_eq!(text(&recap), "current | a: Poisoned (also b) | b: Later | SHARED FILE | pass: --flag");
    }

    #[test]
    fn a_trouble_ends_once_no_agent_reports_it() {
        let mut recap = Recap::default();
        add_trouble(&mut recap, "a", "Poisoned");
        add_trouble(&mut recap, "b", "Poisoned");
        recap.update_troubles("a", &[]);
        recap.update_troubles("b", &["Poisoned"]);
        assert_eq!(text(&recap), "current | b: Poisoned");
        recap.update_troubles("b", &["CatchingUp"]);
        assert_eq!(text(&recap), "ended | a: Poisoned");
        add_trouble(&mut recap, "b", "Poisoned");
        assert_eq!(text(&recap), "current | b: Poisoned");
    }

    #[test]
    fn a_difference_can_return_unless_a_resync_has_repaired_it() {
        let mut recap = Recap::default();
        let topic = Topic::Difference("app".into(), Compared::Digests);
        recap.add(Group::CopiesDiffer, topic.clone(), "first");
        recap.set_current(&topic, false);
        assert_eq!(text(&recap), "ended | first");
        recap.set_current(&topic, true);
        recap.end_differences("other");
        assert_eq!(text(&recap), "current | first");
        recap.end_differences("app");
        recap.add(Group::CopiesDiffer, topic.clone(), "second");
        recap.set_current(&topic, true);
        assert_eq!(text(&recap), "current | second\nended | first");
    }

    #[test]
    fn a_subscriptions_problem_is_repeated_in_its_latest_words() {
        let mut recap = Recap::default();
        for text in [
            "Stalled: Subscription a got 500",
            "Stalled: Subscription b got 500",
            "Stalled: Subscription a got 503",
        ] {
            recap.add_reason("Stalled", Topic::Subscriptions("app".into()), text);
        }
        assert_eq!(
            text(&recap),
            "current | Stalled: Subscription a got 503 | Stalled: Subscription b got 500"
        );
    }

    #[test]
    fn a_flood_is_cut_and_does_not_hide_a_later_and_worse_finding() {
        let mut recap = Recap::default();
        for number in 0..MAX_REMEMBERED * 2 {
            let topic = Topic::Difference("app".into(), Compared::Digests);
            recap.add(Group::CopiesDiffer, topic, &format!("{number} {}", "x".repeat(CURRENT_LENGTH * 2)));
        }
        recap.add(Group::CopiesDiffer, Topic::Run, "SHARED FILE");
        let lines = recap.lines();
        assert_eq!((recap.0.len(), lines.len()), (MAX_REMEMBERED, MAX_CURRENT + 2));
        assert_eq!(lines[1], "  - SHARED FILE");
        assert!(lines.iter().all(|line| line.len() < CURRENT_LENGTH + 10));
    }
}
