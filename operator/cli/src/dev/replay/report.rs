//! The result of a replay: the first difference in full, and counts of all of them. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use decree_sidecar::backup::{Crossing, RevisionRange, StateChange};
use decree_wire::document::backtest::{ABORTED_BODY, CommandOutcome};
use decree_wire::position::Position;
use serde::Serialize;

use crate::dev::compare::swap::{Swap, WRONG_KEY};
use crate::render::compare::difference::{Place, between, with_wildcards};
use crate::render::compare::response::{Response, excerpts, hide_credentials};
use crate::util::output::{excerpt, table};

/// Further combinations of a route and a kind are counted together.
const MAX_COUNTS: usize = 1000;
const MAX_SHOWN_COUNTS: usize = 20;
const MAX_EXAMPLES: usize = 20;
const MAX_SHOWN_FIELDS: usize = 8;
/// Later segments of a path usually name single resources.
const ROUTE_SEGMENTS: usize = 3;
/// Characters shown of each body, and of each value or pointer.
const BODY_LENGTH: usize = 200;
const VALUE_LENGTH: usize = 80;
const ENVIRONMENT: &str = "Secrets, environment variables and the time zone are part of the code, and the program has \
    those of this shell. To rule them out, set the pods' values, such as TZ=UTC.";

/// What the program is compared with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Reference {
    #[default]
    Recorded,
    Baseline,
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Origin {
    Position(Position),
    /// Counted from 1.
    Query(u64),
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) against: Reference,
    /// The commands up to this position are inside the snapshot.
    snapshot: Option<Position>,
    /// The commands that were replayed.
    pub(super) commands: u64,
    /// Those among them without a recorded status.
    pub(super) unrecorded: u64,
    /// Those that are duplicates, void, skipped or left out of the digest.
    pub(super) excluded: u64,
    pub(super) queries: u64,
    /// With `--upstream`, the number of live calls by the program and by the baseline.
    pub(super) calls: BTreeMap<String, u64>,
    /// The number of commands and queries that differ.
    pub(super) differences: u64,
    first: Option<Finding>,
    /// The difference that ended the replay early.
    pub(super) failure: Option<Finding>,
    pub(super) counts: Vec<Count>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) revisions: Vec<RevisionCount>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) crossed: Vec<Crossing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keys: Option<KeyCheck>,
    /// The first difference of each route and kind, with both responses in full.
    #[serde(skip)]
    pub(super) examples: Vec<(Finding, [Response; 2])>,
}

/// What `--key` or `--concurrency` found.
#[derive(Debug, Serialize)]
pub(super) struct KeyCheck {
    /// The number of commands that a later one overtook.
    pub(super) reordered: u64,
    /// The likeliest cause of the first difference.
    pub(super) swap: Option<Swap>,
    #[serde(skip)]
    pub(super) compares_versions: bool,
}

/// The differences among the commands that one revision had applied.
#[derive(Debug, Serialize)]
pub(super) struct RevisionCount {
    #[serde(flatten)]
    pub(super) range: RevisionRange,
    pub(super) differences: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) origin: Origin,
    pub(super) request: String,
    #[serde(flatten)]
    pub(super) detail: Detail,
}

#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Detail {
    Responses { expected: Shown, actual: Shown, fields: Vec<Field> },
    Failure { error: String },
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Shown {
    status: u16,
    body: String,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Field {
    pointer: String,
    /// The expected and the actual one.
    values: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Count {
    pub(super) route: String,
    pub(super) kind: String,
    pub(super) count: u64,
}

impl Report {
    pub(super) fn new(against: Reference, snapshot: Option<Position>) -> Self {
        Self { against, snapshot, ..Self::default() }
    }

    pub(super) fn set_revisions(&mut self, applied: &[RevisionRange]) {
        self.revisions =
            applied.iter().map(|range| RevisionCount { range: range.clone(), differences: 0 }).collect();
    }

    pub(super) fn differs(&self) -> bool {
        self.differences > 0
    }

    /// The position of the first difference, unless that is a failure. A query comes after every position.
    pub(super) fn first_position(&self) -> Option<u64> {
        self.first.as_ref().filter(|first| matches!(first.detail, Detail::Responses { .. })).map(|first| {
            match first.origin {
                Origin::Position(position) => position.0,
                Origin::Query(_) => u64::MAX,
            }
        })
    }

    pub(super) fn has_failure(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether nothing was compared.
    pub(super) fn is_empty(&self) -> bool {
        self.commands + self.queries == self.unrecorded + self.excluded && !self.differs()
    }

    /// Compares the expected and the actual response to a request.
    pub(super) fn compare(&mut self, origin: Origin, request: &CommandOutcome, responses: [Response; 2]) {
        let statuses = [responses[0].status, responses[1].status];
        let aborted = responses.each_ref().map(|response| response.data == ABORTED_BODY);
        if self.against == Reference::Recorded && statuses[0] == statuses[1] && aborted[0] == aborted[1] {
            return;
        }
        let differences = between(&responses);
        if differences.is_empty() {
            return;
        }
        let kind = |place: &Place| match place {
            Place::Status => format!("status {} -> {}", statuses[0], statuses[1]),
            _ if aborted == [false, true] => "complete -> aborted".into(),
            _ if aborted == [true, false] => "aborted -> complete".into(),
            place => excerpt(&place.generalized().to_string(), VALUE_LENGTH),
        };
        let known_kinds = self.counts.len();
        self.count(origin, request, differences.iter().map(|found| kind(&found.place)).collect());
        if self.counts.len() > known_kinds && self.examples.len() < MAX_EXAMPLES {
            let mut bodies = excerpts(responses.iter().map(Response::body), BODY_LENGTH).into_iter();
            let [expected, actual] =
                statuses.map(|status| Shown { status, body: bodies.next().unwrap_or_default() });
            let fields = differences.into_iter().filter_map(|found| match found.place {
                Place::Field(pointer) => Some(Field {
                    pointer: excerpt(&pointer, VALUE_LENGTH),
                    values: excerpts(found.values.into_iter(), VALUE_LENGTH),
                }),
                _ => None,
            });
            let fields = fields.take(MAX_SHOWN_FIELDS).collect();
            let finding = Finding::new(origin, request, Detail::Responses { expected, actual, fields });
            self.first.get_or_insert_with(|| finding.clone());
            self.examples.push((finding, responses));
        }
    }

    /// Adds the request at which the program or the baseline, as `name` says, did `what` instead of responding.
    pub(super) fn add_failure(&mut self, origin: Origin, request: &CommandOutcome, name: &str, what: &str) {
        self.count(origin, request, [format!("the {name} failed")].into());
        let error = excerpt(&format!("the {name} {what}"), 2 * BODY_LENGTH);
        let finding = Finding::new(origin, request, Detail::Failure { error });
        self.first.get_or_insert_with(|| finding.clone());
        self.failure = Some(finding);
    }

    /// Keeps the counts in descending order.
    fn count(&mut self, origin: Origin, request: &CommandOutcome, kinds: BTreeSet<String>) {
        self.differences += 1;
        if let Origin::Position(position) = origin
            && let Some(revision) = self
                .revisions
                .iter_mut()
                .find(|revision| (revision.range.first..=revision.range.last).contains(&position))
        {
            revision.differences += 1;
        }
        let path = request.request.split('?').next().unwrap_or_default();
        let route = path.split('/').take(ROUTE_SEGMENTS + 1).collect::<Vec<_>>().join("/");
        let route = excerpt(&with_wildcards(&route), VALUE_LENGTH);
        for kind in kinds {
            let find = |route: &str, kind: &str| {
                self.counts.iter().position(|row| row.route == route && row.kind == kind)
            };
            let is_tracked = self.counts.len() < MAX_COUNTS || find(&route, &kind).is_some();
            let (route, kind) = if is_tracked { (route.as_str(), kind.as_str()) } else { ("(other)", "") };
            match find(route, kind) {
                Some(index) => {
                    let count = self.counts[index].count;
                    self.counts[index].count += 1;
                    let target = self.counts[..index].partition_point(|row| row.count > count);
                    self.counts.swap(target, index);
                }
                None => self.counts.push(Count { route: route.into(), kind: kind.into(), count: 1 }),
            }
        }
    }

    /// Sentences about the live calls, and about what was not compared.
    pub(super) fn caveats(&self) -> Vec<String> {
        let Self { commands, unrecorded, excluded, .. } = self;
        let caveats = [
            (*unrecorded > 0).then(|| {
                format!("No status was recorded for {unrecorded} of {commands} commands; use --baseline.")
            }),
            (*excluded > 0).then(|| {
                format!("{excluded} of {commands} commands were not delivered, or have digest: None.")
            }),
            self.snapshot.map(|position| {
                format!(
                    "The commands up to position {position} are inside the snapshot, and are not compared. \
                     decree export --since earliest reaches further back."
                )
            }),
            (self.against == Reference::Recorded && self.differs()).then(|| ENVIRONMENT.into()),
            (*commands == 0 && !self.has_failure()).then(|| "The export has no commands to replay.".into()),
            self.failure.as_ref().map(|_| "Nothing after the failure was compared.".into()),
            self.keys.as_ref().map(|keys| {
                format!(
                    "The program applied {} out of order.",
                    counted(keys.reordered, ["command", "commands"])
                )
            }),
            (self.keys.is_some() && self.has_failure()).then(|| {
                "The failure is shown at the oldest unfinished command. A later one may have caused it."
                    .into()
            }),
        ];
        let calls = self.calls.iter().map(|(name, count)| {
            format!("The {name} made {} that had no record.", counted(*count, ["call", "calls"]))
        });
        // Handovers are routine, and the revisions already list them.
        let crossed = self.crossed.iter().filter(|crossing| {
            crossing.change != StateChange::Handover || self.crossed.last() == Some(*crossing)
        });
        calls.chain(caveats.into_iter().flatten()).chain(crossed.map(crossing_caveat)).collect()
    }

    /// The reordering that probably caused the first difference, and what to do.
    pub(super) fn key_advice(&self) -> Option<String> {
        let keys = self.keys.as_ref()?;
        let advice = if keys.compares_versions {
            "To tell a wrong key from a change in the code, leave out --baseline."
        } else {
            WRONG_KEY
        };
        Some(format!("The program {}\n{advice}", keys.swap.as_ref()?))
    }

    pub(super) fn compared_commands(&self) -> u64 {
        self.commands - self.unrecorded - self.excluded
    }

    pub(super) fn describe(&self) -> String {
        let (reference, against) = match self.against {
            Reference::Recorded => ("recorded", "the recorded statuses"),
            Reference::Baseline => ("baseline", "the baseline"),
        };
        let mut text: String =
            self.first.iter().map(|first| first.describe("First difference", reference)).collect();
        text.extend(self.key_advice().map(|advice| advice + "\n\n"));
        if self.differences > 1
            && let Some(failure) = &self.failure
        {
            text += &failure.describe("Failure", reference);
        }
        if self.differs() {
            let shown = self.counts.iter().take(MAX_SHOWN_COUNTS);
            let rows = shown.map(|row| [row.count.to_string(), row.route.clone(), row.kind.clone()]);
            let header = ["COUNT", "ROUTE", "DIFFERENCE"].map(String::from);
            text += &table(&std::iter::once(header).chain(rows).collect::<Vec<_>>());
            text +=
                if self.counts.len() > MAX_SHOWN_COUNTS { "-o json lists the other rows.\n\n" } else { "\n" };
        }
        for RevisionCount { range: RevisionRange { revision, first, last, .. }, differences } in
            &self.revisions
        {
            let revision = excerpt(revision, VALUE_LENGTH);
            let differences = counted(*differences, ["difference", "differences"]);
            text += &format!("Revision {revision} applied positions {first} to {last}: {differences}.\n");
        }
        let commands = counted(self.compared_commands(), ["command", "commands"]);
        let queries =
            (self.queries > 0).then(|| format!(" and {}", counted(self.queries, ["query", "queries"])));
        let queries = queries.unwrap_or_default();
        let differences = counted(self.differences, ["difference", "differences"]);
        format!(
            "{text}Compared {commands}{queries} with {against}: {differences}.\n{}",
            self.caveats().join("\n")
        )
    }
}

impl Finding {
    fn new(origin: Origin, CommandOutcome { request, payload, .. }: &CommandOutcome, detail: Detail) -> Self {
        let request = hide_credentials(format!("{request} {payload}").trim_end());
        Self { origin, request: excerpt(&request, 2 * BODY_LENGTH), detail }
    }

    /// A paragraph.
    fn describe(&self, title: &str, reference: &str) -> String {
        let mut lines = vec![match self.origin {
            Origin::Position(position) => format!("{title} at position {position}: {}", self.request),
            Origin::Query(number) => format!("{title} in query {number}: {}", self.request),
        }];
        match &self.detail {
            Detail::Failure { error } => lines.push(format!("  {error}")),
            Detail::Responses { expected, actual, fields } => {
                lines.push(format!("  {reference}: {} {}", expected.status, expected.body).trim_end().into());
                lines.push(format!("  program:  {} {}", actual.status, actual.body).trim_end().into());
                lines.extend(
                    fields
                        .iter()
                        .map(|field| format!("  field {}: {}", field.pointer, field.values.join(" -> "))),
                );
            }
        }
        lines.join("\n") + "\n\n"
    }
}

/// Says why even unchanged code may respond differently after a crossing.
pub(super) fn crossing_caveat(Crossing { position, change, .. }: &Crossing) -> String {
    format!(
        "The replay does not load the state of the {change} at position {position}, so later responses may differ from \
         the original ones. decree export --since {position} starts from that state, if it is still kept."
    )
}

fn counted(count: u64, [one, several]: [&str; 2]) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_is_shown_and_all_are_counted_by_route_and_kind() {
        let mut report = Report::new(Reference::Baseline, None);
        for (request, status, body) in [
            ("PUT /same", 200, r#"{"ok":1}"#),
            ("POST /login?token=abc", 200, r#"{"ok":2}"#),
            ("PUT /orders/1", 403, ""),
            ("PUT /orders/2", 403, ""),
        ] {
            report.commands += 1;
            let command = CommandOutcome { request: request.into(), ..CommandOutcome::default() };
            let responses = [(200, r#"{"ok":1}"#), (status, body)].map(|(status, body)| Response {
                status,
                data: body.into(),
                ..Response::default()
            });
            report.compare(Origin::Position(Position(report.commands)), &command, responses);
        }
        let expected = r#"First difference at position 2: POST /login?token=<hidden:ba7816>
  baseline: 200 {"ok":1}
  program:  200 {"ok":2}
  field /ok: 1 -> 2

COUNT   ROUTE           DIFFERENCE
2       PUT /orders/*   status 200 -> 403
1       POST /login     field /ok

Compared 4 commands with the baseline: 3 differences.
"#;
        assert_eq!(report.describe(), expected);
    }

    #[test]
    fn only_a_difference_from_the_recorded_statuses_names_the_environment() {
        let mut report = Report { commands: 2, ..Report::new(Reference::Recorded, None) };
        for (status, is_named) in [(200, false), (403, true)] {
            let responses = [200, status].map(|status| Response { status, ..Response::default() });
            report.compare(Origin::Position(Position(1)), &CommandOutcome::default(), responses);
            assert_eq!(report.describe().contains("TZ=UTC"), is_named);
        }
    }
}
