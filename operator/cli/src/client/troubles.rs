//! Adds what the agents themselves report to a diagnosis. The operator relays only some of it, and only after a delay.

use decree_crds::engine::status::Digests;
use decree_operator::model::reasons::{self, Group};
use decree_wire::heartbeat::Trouble;

use super::sidecar::status::Status;
use crate::render::diagnosis::{Diagnosis, PROBLEMS};
use crate::render::finding::{Finding, Level, remedy};

const LOG_UNREACHABLE: &str = "LogUnreachable";

/// An agent's name, and its status or why it has none.
pub(crate) type Reported<'a> = (&'a str, &'a Result<Status, String>);

/// Notes each problem that has no finding yet, and records what cannot be known. `digests` is the result of the
/// operator's comparison, or of that of `decree dev`.
pub(crate) fn add(diagnosis: &mut Diagnosis, agents: &[Reported<'_>], digests: Digests) {
    diagnosis.notes.extend(stopped_writes(agents));
    let mut statuses = Vec::new();
    let mut silent = Vec::new();
    for &(name, status) in agents {
        match status {
            Ok(status) => {
                add_notes(diagnosis, name, status);
                statuses.push(status);
            }
            Err(_) => silent.push(name),
        }
    }
    if agents.is_empty() {
        diagnosis.add_gap(PROBLEMS, "There is no agent to query.");
    } else if !silent.is_empty() {
        diagnosis
            .add_gap(PROBLEMS, format!("These agents did not report their status: {}.", silent.join(", ")));
    }
    match digests {
        Digests::Unknown if !agents.is_empty() => diagnosis.add_gap(
            &[Group::CopiesDiffer],
            "No digests were compared. That takes two agents of a class at the same position.",
        ),
        Digests::Equal if have_different_digests(&statuses) => diagnosis.add_gap(
            &[Group::CopiesDiffer],
            "Digests differ now, and the operator has not compared them since.",
        ),
        Digests::Diverged if !has_reason(diagnosis, "Diverged") => {
            diagnosis.notes.push(Finding::warning(
                "Diverged",
                "The agents' digests differ.",
                remedy("Diverged"),
            ));
        }
        Digests::Unknown | Digests::Equal | Digests::Diverged => {}
    }
}

/// An agent stays ready without its log, so readiness does not show this.
fn stopped_writes(agents: &[Reported<'_>]) -> Option<Finding> {
    let lacks_log =
        |trouble: &&Trouble| [LOG_UNREACHABLE, "WaitingForGroup"].contains(&trouble.reason.as_str());
    let statuses = agents.iter().filter_map(|(name, status)| Some((name, status.as_ref().ok()?)));
    let troubles = statuses.map(|(name, status)| Some((name, status.troubles.iter().find(lacks_log)?)));
    let (name, trouble) = *troubles.collect::<Option<Vec<_>>>()?.first()?;
    let message = format!(
        "Writes have stopped, because no agent that responds can use the log. {name}: {}",
        trouble.message
    );
    Some(Finding::failure(LOG_UNREACHABLE, message, remedy(LOG_UNREACHABLE)))
}

fn add_notes(diagnosis: &mut Diagnosis, name: &str, status: &Status) {
    for Trouble { reason, message } in status.troubles.iter().chain(&status.unready) {
        let is_problem = match Group::of(reason) {
            // An agent that waits for a handover, or is retired, need not apply commands.
            Some(Group::NotServing) => status.is_active(),
            Some(_) => true,
            None => reasons::find(reason).is_none(),
        };
        if is_problem && !has_reason(diagnosis, reason) {
            diagnosis.notes.push(Finding::warning(reason, format!("{name}: {message}"), remedy(reason)));
        }
    }
}

fn has_reason(diagnosis: &Diagnosis, reason: &str) -> bool {
    let mut all = diagnosis.findings.iter().chain(&diagnosis.notes);
    all.any(|finding| finding.level != Level::Ok && finding.reason() == reason)
}

/// Whether two active agents of a class differ at the same position.
fn have_different_digests(statuses: &[&Status]) -> bool {
    let active = statuses.iter().filter(|status| status.is_active());
    let mut digests: Vec<_> = active
        .filter_map(|status| {
            let digest = status.replica.as_ref()?.digest.as_ref()?;
            Some(((&status.class, digest.position), &digest.hash))
        })
        .collect();
    digests.sort();
    digests.windows(2).any(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A null status means that the agent does not respond.
    fn diagnose(findings: Vec<Finding>, statuses: &[Value], digests: Digests) -> Diagnosis {
        let parse =
            |status: &Value| serde_json::from_value(status.clone()).map_err(|error| error.to_string());
        let statuses: Vec<Result<Status, String>> = statuses.iter().map(parse).collect();
        let agents: Vec<_> = statuses.iter().map(|status| ("web-0", status)).collect();
        let mut diagnosis = Diagnosis::from(findings);
        add(&mut diagnosis, &agents, digests);
        diagnosis
    }

    fn troubled(role: &str, reasons: &[&str]) -> Value {
        let troubles: Vec<_> =
            reasons.iter().map(|reason| json!({"reason": reason, "message": "why"})).collect();
        json!({"troubles": troubles, "rollout": {"role": role}})
    }

    #[test]
    fn an_agents_problem_is_noted_once_unless_it_has_a_finding() {
        let status = troubled("Active", &["LogUnreachable", "WriteMissing", "ArchiveStalled", "CatchingUp"]);
        let known = vec![Finding::failure("ArchiveStalled", "", "")];
        let diagnosis = diagnose(known, &[status.clone(), status], Digests::Equal);
        assert_eq!(diagnosis.summary(), "Yes: LogUnreachable / Yes: WriteMissing / Yes: ArchiveStalled / No");
        assert_eq!((diagnosis.findings.len(), diagnosis.notes.len()), (1, 2));
    }

    #[test]
    fn writes_have_stopped_if_every_agent_that_responds_lacks_the_log() {
        let waiting = troubled("Active", &["WaitingForGroup"]);
        for (others, has_stopped) in
            [([Value::Null, Value::Null], true), ([troubled("Active", &[]), Value::Null], false)]
        {
            let statuses = [std::slice::from_ref(&waiting), &others].concat();
            let notes = diagnose(vec![], &statuses, Digests::Equal).notes;
            assert_eq!(notes.iter().any(|note| note.level == Level::Failure), has_stopped);
        }
    }

    #[test]
    fn a_standby_need_not_serve_but_its_other_and_unknown_problems_count() {
        let summary =
            |reasons: &[&str]| diagnose(vec![], &[troubled("Standby", reasons)], Digests::Equal).summary();
        assert_eq!(summary(&["ApplicationUnreachable", "AwaitingHandover"]), "No / No / No / No");
        assert_eq!(summary(&["StaleDisk", "Later"]), "Yes: Later / Unknown / Yes: StaleDisk / No");
    }

    #[test]
    fn what_was_not_compared_or_queried_is_unknown() {
        let at = |class: &str, hash: &str| json!({"class": class, "replica": {"digest": {"position": 4, "hash": hash}}});
        for (statuses, digests, expected) in [
            (vec![at("a", "1"), at("a", "1"), at("b", "2")], Digests::Equal, "No / No / No / No"),
            (vec![at("a", "1"), at("a", "2")], Digests::Equal, "No / Unknown / No / No"),
            (vec![at("a", "1")], Digests::Unknown, "No / Unknown / No / No"),
            (vec![at("a", "1")], Digests::Diverged, "No / Yes: Diverged / No / No"),
            (vec![at("a", "1"), Value::Null], Digests::Equal, "Unknown / Unknown / Unknown / No"),
            (vec![], Digests::Equal, "Unknown / Unknown / Unknown / No"),
        ] {
            assert_eq!(diagnose(vec![], &statuses, digests).summary(), expected, "{statuses:?}");
        }
    }
}
