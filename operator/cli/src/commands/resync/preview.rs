//! What differs between the pods of a class, and which responses the chosen pod's state contradicts.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use decree_sidecar::inspect::Query;
use decree_wire::comparison::AnsweredCommand;
use decree_wire::position::Position;
use decree_wire::resync::choose_verifier;
use serde::Serialize;

use crate::client::source::{Agent, Engine};
use crate::render::compare::response::hide_credentials;
use crate::util::output::{excerpt, table};

/// How many of the contradicted responses the text lists.
const MAX_LISTED: usize = 20;
const HASH_LENGTH: usize = 12;
const REQUEST_LENGTH: usize = 80;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Preview {
    class: String,
    from: String,
    pods: Vec<Pod>,
    /// The pod that discards its state to load the snapshot first.
    verifier: Option<String>,
    #[serde(skip)]
    with_release: bool,
    /// The oldest command that the chosen pod remembers. Earlier responses are not compared.
    compared_from: Option<Position>,
    /// Oldest first.
    contradicted: Vec<Contradiction>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Pod {
    name: String,
    position: Option<u64>,
    digest: Option<String>,
    state_check: Option<String>,
    /// How many of its responses differ from the chosen pod's. `None` if it cannot be asked.
    differing: Option<usize>,
}

/// A response that a client may rely on, and that the chosen pod gave differently.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Contradiction {
    position: Position,
    /// The pod that returned it. `None` if only the log's history has its status.
    acknowledged_by: Option<String>,
    status: u16,
    /// The chosen pod's status. If that is the same, the bodies differ.
    kept_status: u16,
    /// Set for those that the text lists, while the log has them.
    request: Option<String>,
}

impl Preview {
    pub(super) async fn read(
        engine: &Engine,
        chosen: &Agent,
        class: &str,
        with_release: bool,
    ) -> Result<Self> {
        let kept = chosen.answered().await.with_context(|| format!("cannot query {}", chosen.name))?;
        let kept: BTreeMap<_, _> = kept.into_iter().map(|command| (command.position, command)).collect();
        let mut histories = BTreeMap::new();
        let mut pods = Vec::new();
        for agent in engine.agents.iter().filter(|agent| agent.is_in(class)) {
            if agent.status.as_ref().is_ok_and(|status| !status.is_active()) {
                continue;
            }
            let history = agent.answered().await.ok();
            pods.push(Pod::of(agent, history.as_ref().map(|history| differing(&kept, history).count())));
            histories.extend(history.map(|history| (agent.name.as_str(), history)));
        }
        let mut contradicted = contradictions(&kept, &histories);
        for found in contradicted.iter_mut().take(MAX_LISTED) {
            found.request = Box::pin(request_at(engine, found.position)).await;
        }
        let compared_from = kept.keys().next().copied();
        let others = engine.agents.iter().filter(|agent| agent.is_in(class) && agent.name != chosen.name);
        let verifier =
            if with_release { None } else { choose_verifier(others.filter_map(fitness)).map(String::from) };
        Ok(Self {
            class: class.into(),
            from: chosen.name.clone(),
            pods,
            verifier,
            with_release,
            compared_from,
            contradicted,
        })
    }

    /// Fails if the class has other pods, but none of them could load the snapshot.
    pub(super) fn check_verifier(&self) -> Result<()> {
        ensure!(
            self.with_release || self.verifier.is_some() || self.pods.len() == 1,
            "no other pod has a healthy application that could load the snapshot. Repair one, or add a pod."
        );
        Ok(())
    }

    pub(super) fn describe(&self) -> String {
        let from = &self.from;
        let check = match &self.verifier {
            Some(pod) => format!(
                "{pod} discards its state to load and check the snapshot first, even if the resync then fails. \
                 {from} restarts last."
            ),
            None if self.with_release => "The first pod of the new revision loads the snapshot.".into(),
            None => format!("There is no other pod to check the snapshot, so {from} keeps running."),
        };
        format!("{}\n{check}\n", self.describe_differences())
    }

    fn describe_differences(&self) -> String {
        let Self { class, from, pods, compared_from, contradicted, .. } = self;
        let heading = ["POD", "POSITION", "DIGEST", "STATE CHECK", "DIFFERING RESPONSES"].map(String::from);
        let rows: Vec<_> = [heading].into_iter().chain(pods.iter().map(|pod| pod.row(from))).collect();
        let mut text = format!("The pods of class {class}, compared with {from}:\n\n{}\n", table(&rows));
        let Some(first) = compared_from else {
            return text
                + &format!(
                    "{from} has answered no command since it started, so no response can be compared.\n"
                );
        };
        if contradicted.is_empty() {
            text += &format!(
                "From position {first} on, no acknowledged response is known to differ from that of {from}.\n"
            );
        } else {
            text += &format!(
                "From position {first} on, the state of {from} contradicts these acknowledged responses:\n\n"
            );
            let heading = ["POSITION", "ANSWERED BY", "DIFFERENCE", "REQUEST"].map(String::from);
            let listed = contradicted.iter().take(MAX_LISTED).map(Contradiction::row);
            text += &table(&[heading].into_iter().chain(listed).collect::<Vec<_>>());
            if contradicted.len() > MAX_LISTED {
                text += &format!("and {} more, which `-o json` lists\n", contradicted.len() - MAX_LISTED);
            }
            text += "\n`decree explain` shows each pod's response to a command.\n";
        }
        text + "Later commands may add to this until the resync begins.\n"
    }
}

impl Pod {
    fn of(agent: &Agent, differing: Option<usize>) -> Self {
        let replica = agent.status.as_ref().ok().and_then(|status| status.replica.as_ref());
        Self {
            name: agent.name.clone(),
            position: replica.and_then(|replica| replica.position),
            digest: replica.and_then(|replica| Some(replica.digest.as_ref()?.hash.clone())),
            state_check: replica.and_then(|replica| Some(replica.state_check.as_ref()?.hash.clone())),
            differing,
        }
    }

    fn row(&self, chosen: &str) -> [String; 5] {
        let short =
            |hash: &Option<String>| hash.as_ref().map(|hash| hash.chars().take(HASH_LENGTH).collect());
        let differing = match self.differing {
            _ if self.name == chosen => "(kept)".into(),
            Some(count) => count.to_string(),
            None => "unknown".into(),
        };
        let position = self.position.map(|position| position.to_string());
        [Some(self.name.clone()), position, short(&self.digest), short(&self.state_check), Some(differing)]
            .map(|cell| cell.unwrap_or_else(|| "-".into()))
    }
}

impl Contradiction {
    fn row(&self) -> [String; 4] {
        let Self { position, acknowledged_by, status, kept_status, request } = self;
        let difference =
            if status == kept_status { "body".into() } else { format!("{status} becomes {kept_status}") };
        let or_dash = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".into());
        [position.to_string(), or_dash(acknowledged_by), difference, or_dash(request)]
    }
}

/// The name of a pod that could load a snapshot, and whether it serves requests.
fn fitness(agent: &Agent) -> Option<(&str, bool)> {
    let status = agent.status.as_ref().ok()?;
    let replica = status.replica.as_ref()?;
    let is_leaving = status.unready.iter().any(|trouble| trouble.reason == "Draining");
    let is_healthy = !matches!(replica.application.as_str(), "unknown" | "unwell");
    let has_active_revision = status
        .rollout
        .as_ref()
        .is_none_or(|report| report.active.revision.as_ref().is_none_or(|active| *active == report.revision));
    let is_serving = status.is_active() && replica.state == "Running";
    ((has_active_revision || status.is_active()) && is_healthy && !is_leaving)
        .then_some((&agent.name, is_serving))
}

type Kept = BTreeMap<Position, AnsweredCommand>;

/// The commands in `history` that the chosen pod answered differently, each with that pod's command.
fn differing<'a>(
    kept: &'a Kept,
    history: &'a [AnsweredCommand],
) -> impl Iterator<Item = (&'a AnsweredCommand, &'a AnsweredCommand)> {
    let pairs = history.iter().filter_map(|other| Some((other, kept.get(&other.position)?)));
    pairs.filter(|(other, kept)| other.response != kept.response)
}

fn contradictions(kept: &Kept, histories: &BTreeMap<&str, Vec<AnsweredCommand>>) -> Vec<Contradiction> {
    let contradiction = |kept: &AnsweredCommand, pod: Option<&str>, status| {
        let acknowledged_by = pod.map(str::to_owned);
        let kept_status = kept.response.status();
        (
            kept.position,
            Contradiction { position: kept.position, acknowledged_by, status, kept_status, request: None },
        )
    };
    let mut found = BTreeMap::new();
    // The pod that answered the client may be gone, or may have forgotten it.
    for command in kept.values().filter(|command| !command.acknowledged) {
        let recorded = command.recorded.filter(|recorded| *recorded != command.response.status());
        found.extend(recorded.map(|recorded| contradiction(command, None, recorded)));
    }
    for (pod, history) in histories {
        for (other, kept) in differing(kept, history).filter(|(other, _)| other.acknowledged) {
            found.extend([contradiction(kept, Some(pod), other.response.status())]);
        }
    }
    found.into_values().collect()
}

async fn request_at(engine: &Engine, position: Position) -> Option<String> {
    let query = Query { from: Some(position), before: Some(position.next()), ..Query::default() };
    let row = engine.page(&query).await.ok()?.commands.pop()?;
    let request = match row.method.zip(row.target) {
        Some((method, target)) => hide_credentials(&format!("{method} {target}")),
        None => row.kind,
    };
    Some(excerpt(&request, REQUEST_LENGTH))
}

#[cfg(test)]
mod tests {
    use decree_wire::comparison::ResponseFingerprint;

    use super::*;

    fn answered(position: u64, status: u16, body: u8, acknowledged: bool) -> AnsweredCommand {
        AnsweredCommand::new(
            Position(position),
            ResponseFingerprint::new(status, [0, body]),
            Some(200),
            acknowledged,
        )
    }

    #[test]
    fn only_responses_that_a_client_got_from_elsewhere_are_contradicted() {
        let kept = [
            answered(1, 200, 1, false),
            answered(2, 200, 1, false),
            answered(3, 409, 1, false),
            answered(4, 409, 1, true),
        ];
        let other = vec![answered(0, 500, 2, true), answered(1, 200, 2, true), answered(2, 200, 2, false)];
        let kept = kept.into_iter().map(|command| (command.position, command)).collect();
        let rows: Vec<_> =
            contradictions(&kept, &[("b", other)].into()).iter().map(|found| found.row().join(" ")).collect();
        assert_eq!(rows, ["1 b body -", "3 - 200 becomes 409 -"]);
    }
}
