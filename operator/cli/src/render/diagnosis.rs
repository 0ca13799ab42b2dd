//! Sorts findings under the catalog's four questions, for `decree status`, `decree check` and the web page.
//!
//! An answer is "No" only if nothing was found and nothing prevented the check.

use decree_operator::model::reasons::{self, Group};

use super::finding::{Finding, Level};
use super::manual;
use crate::util::output::table;

/// The groups other than advice.
pub(crate) const PROBLEMS: &[Group] = &[Group::NotServing, Group::CopiesDiffer, Group::DataAtRisk];
/// An answer names at most this many reasons.
const MAX_NAMED: usize = 5;

/// What is known about the health of an engine, or of the installation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagnosis {
    pub(crate) findings: Vec<Finding>,
    /// Problems that only agents report. They are not in the JSON of `decree check`, and do not fail it.
    pub(crate) notes: Vec<Finding>,
    pub(crate) gaps: Vec<Gap>,
}

/// Something that could not be checked.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    /// The questions that it leaves open.
    groups: &'static [Group],
    pub(crate) why: String,
}

/// The answer to a group's question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Yes,
    /// The engine is in a normal state in which requests can fail, such as read-only mode.
    Possibly,
    Unknown,
    /// The engine's annotation accepts every finding.
    Accepted,
    No,
}

pub(crate) struct Answer<'a> {
    pub(crate) group: Group,
    pub(crate) verdict: Verdict,
    /// The reasons for the verdict, without repeats.
    reasons: Vec<&'a str>,
}

/// A finding under its heading.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    /// `None` for a normal state.
    group: Option<Group>,
    pub(crate) finding: &'a Finding,
    is_note: bool,
}

impl From<Vec<Finding>> for Diagnosis {
    fn from(findings: Vec<Finding>) -> Self {
        Self { findings, ..Self::default() }
    }
}

impl Diagnosis {
    pub(crate) fn add_gap(&mut self, groups: &'static [Group], why: impl Into<String>) {
        self.gaps.push(Gap { groups, why: why.into() });
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.notes.extend(other.notes);
        self.gaps.extend(other.gaps);
    }

    /// The warnings, failures and notes, worst first.
    fn entries(&self) -> Vec<Entry<'_>> {
        let problems = self.findings.iter().filter(|finding| finding.level != Level::Ok);
        let problems = problems.map(|finding| Entry { group: group_of(finding), finding, is_note: false });
        let notes =
            self.notes.iter().map(|finding| Entry { group: group_of(finding), finding, is_note: true });
        let mut entries: Vec<_> = problems.chain(notes).collect();
        entries.sort_by_key(Entry::rank);
        entries
    }

    /// Sorts the worse of two diagnoses first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let worst = self.entries().first().map(Entry::rank);
        (worst.is_none(), worst)
    }

    /// Each heading that has entries, worst first.
    pub(crate) fn headings(&self) -> Vec<(&'static str, Vec<Entry<'_>>)> {
        let entries = self.entries();
        let groups = entries.chunk_by(|left, right| left.group == right.group);
        groups.map(|group| (group[0].group.map_or("Normal states", Group::title), group.to_vec())).collect()
    }

    pub(crate) fn answers(&self) -> Vec<Answer<'_>> {
        let entries = self.entries();
        Group::ALL.iter().map(|group| self.answer(*group, &entries)).collect()
    }

    fn answer<'a>(&'a self, group: Group, entries: &[Entry<'a>]) -> Answer<'a> {
        let under = |wanted: Option<Group>| -> Vec<&'a Finding> {
            entries.iter().filter(|entry| entry.group == wanted).map(|entry| entry.finding).collect()
        };
        let found = under(Some(group));
        if !found.is_empty() {
            return Answer::new(group, Verdict::Yes, &found);
        }
        let mut states = under(None);
        states.retain(|state| reasons::find(state.reason()).is_some_and(|row| row.remedy.is_some()));
        if group == Group::NotServing && !states.is_empty() {
            return Answer::new(group, Verdict::Possibly, &states);
        }
        let has_gap = self.gaps.iter().any(|gap| gap.groups.contains(&group));
        if has_gap || entries.iter().any(|entry| left_open_by(entry.finding).contains(&group)) {
            return Answer::new(group, Verdict::Unknown, &[]);
        }
        let passed = self.findings.iter().filter(|finding| finding.level == Level::Ok);
        let accepted: Vec<_> =
            passed.filter(|finding| finding.reason.is_some() && group_of(finding) == Some(group)).collect();
        let verdict = if accepted.is_empty() { Verdict::No } else { Verdict::Accepted };
        Answer::new(group, verdict, &accepted)
    }

    /// One line for each question.
    pub(crate) fn describe_answers(&self) -> String {
        let row = |answer: &Answer<'_>| [answer.group.question().to_owned(), answer.describe()];
        table(&self.answers().iter().map(row).collect::<Vec<_>>())
    }

    /// The problems with their fixes, and then what was not checked.
    pub(crate) fn describe_problems(&self) -> String {
        let mut text = String::new();
        for (heading, entries) in self.headings() {
            text += &format!("{heading}:\n");
            for Entry { finding, is_note, .. } in entries {
                text += &if is_note { finding.labeled("note") } else { finding.to_string() };
                text.push('\n');
            }
        }
        if !self.gaps.is_empty() {
            text += "Not checked:\n";
        }
        for gap in &self.gaps {
            text += &format!("  {}\n", gap.why);
        }
        text
    }
}

impl Entry<'_> {
    fn rank(&self) -> (bool, Option<Group>, bool) {
        (self.group.is_none(), self.group, self.finding.level != Level::Failure)
    }
}

impl<'a> Answer<'a> {
    fn new(group: Group, verdict: Verdict, findings: &[&'a Finding]) -> Self {
        let mut reasons = Vec::new();
        for finding in findings {
            if !reasons.contains(&finding.reason()) {
                reasons.push(finding.reason());
            }
        }
        Self { group, verdict, reasons }
    }

    /// For example `Yes: Diverged, Disputed`.
    pub(crate) fn describe(&self) -> String {
        let verdict = self.verdict;
        match self.reasons.split_at_checked(MAX_NAMED) {
            _ if self.reasons.is_empty() => format!("{verdict:?}"),
            Some((named, rest @ [_, ..])) => {
                format!("{verdict:?}: {} and {} more", named.join(", "), rest.len())
            }
            _ => format!("{verdict:?}: {}", self.reasons.join(", ")),
        }
    }
}

/// The group that a finding is shown under. `None` for a normal state that is no failure.
fn group_of(finding: &Finding) -> Option<Group> {
    let reason = finding.reason();
    let known = Group::of(reason).or(finding.group).or_else(|| production_group(reason));
    let is_harmless = finding.level != Level::Failure && reasons::find(reason).is_some();
    known.or((!is_harmless).then_some(Group::NotServing))
}

/// The group of a production check that the catalog does not have.
pub(crate) fn production_group(reason: &str) -> Option<Group> {
    match reason {
        "PodsRejected" | "ClientsBlocked" | "PeersBlocked" | "EgressBlocked" | "QuotaTooSmall" => {
            Some(Group::NotServing)
        }
        "TopicUnderReplicated"
        | "TooFewVoters"
        | "VotersShareNode"
        | "VotersShareZone"
        | "QuorumUnprotected" => Some(Group::DataAtRisk),
        _ => manual::production_reasons().any(|name| name == reason).then_some(Group::Advice),
    }
}

/// A reason of a newer version could be the answer to any question.
fn left_open_by(finding: &Finding) -> &'static [Group] {
    let reason = finding.reason();
    let is_known = reasons::find(reason).is_some() || finding.group.or(production_group(reason)).is_some();
    if is_known { finding.left_open } else { PROBLEMS }
}

#[cfg(test)]
impl Diagnosis {
    /// The four answers on one line.
    pub(crate) fn summary(&self) -> String {
        self.answers().iter().map(Answer::describe).collect::<Vec<_>>().join(" / ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(reason: &str) -> Finding {
        Finding::warning(reason, "what", "how")
    }

    fn failure(reason: &str) -> Finding {
        Finding::failure(reason, "what", "how")
    }

    fn summary(findings: &[Finding]) -> String {
        Diagnosis::from(findings.to_vec()).summary()
    }

    #[test]
    fn the_answers_come_first_and_then_the_findings_worst_first() {
        let findings =
            vec![warning("ReadOnly"), warning("ClockSkew"), warning("LateCall"), failure("Diverged")];
        let mut diagnosis = Diagnosis::from(findings);
        diagnosis.notes.push(warning("LogUnreachable"));
        diagnosis.add_gap(&[Group::DataAtRisk], "Why.");
        let expected = "\
Do requests or events fail or wait?      Yes: LogUnreachable
Is some result wrong?                    Yes: Diverged, LateCall
Would the next failure lose something?   Unknown
Is there something to improve?           Yes: ClockSkew
Not serving:
  note  LogUnreachable: what
        Fix: how
Copies differ:
  FAIL  Diverged: what
        Fix: how
  warn  LateCall: what
        Fix: how
Advice:
  warn  ClockSkew: what
        Fix: how
Normal states:
  warn  ReadOnly: what
        Fix: how
Not checked:
  Why.
";
        assert_eq!(diagnosis.describe_answers() + &diagnosis.describe_problems(), expected);
    }

    #[test]
    fn a_normal_state_is_a_problem_only_as_a_failure() {
        assert_eq!(summary(&[Finding::ok("fine"), warning("Paced")]), "No / No / No / No");
        assert_eq!(summary(&[warning("ReadOnly")]), "Possibly: ReadOnly / No / No / No");
        assert_eq!(summary(&[failure("Provisioning")]), "Yes: Provisioning / No / No / No");
    }

    #[test]
    fn an_unknown_reason_leaves_the_other_questions_open_unless_its_condition_names_the_group() {
        for finding in [warning("Later"), failure("Later")] {
            assert_eq!(summary(&[finding]), "Yes: Later / Unknown / Unknown / No");
        }
        let grouped = Finding { group: Some(Group::DataAtRisk), ..failure("Later") };
        assert_eq!(summary(&[grouped]), "No / No / Yes: Later / No");
    }

    #[test]
    fn a_production_finding_is_advice_unless_it_blocks_requests_or_risks_the_log() {
        let findings = ["NoStateCheck", "PeersBlocked", "TooFewVoters", "LogEphemeral"].map(failure);
        assert_eq!(
            summary(&findings),
            "Yes: PeersBlocked / No / Yes: TooFewVoters, LogEphemeral / Yes: NoStateCheck"
        );
        let accepted = Finding { level: Level::Ok, ..failure("LogEphemeral") };
        assert_eq!(summary(&[accepted]), "No / No / Accepted: LogEphemeral / No");
    }

    #[test]
    fn an_answer_names_each_reason_once_and_only_the_first_few() {
        let findings = ["A", "A", "B", "C", "D", "E", "F", "G"].map(failure);
        assert!(summary(&findings).starts_with("Yes: A, B, C, D, E and 2 more /"));
        assert!(summary(&findings[..6]).starts_with("Yes: A, B, C, D, E /"));
    }
}
