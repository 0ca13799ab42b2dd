//! Adds each agent's kept response to a story, and compares the responses as the digest does.

use anyhow::Result;
use decree_crds::engine::status::Digests;
use decree_sidecar::inspect::{ClassStory, CommandResult, Lookup, Query, Request, Response, Story};
use decree_wire::position::Position;
use decree_wire::settings::DigestOf;
use futures::StreamExt;
use serde::{Deserialize, Serialize};

use super::agent::{Agent, compare_digests};
use super::engine::{DIVERGED, Engine};
use super::history::is_not_found;
use crate::client::sidecar::entry::command_path;
use crate::client::sidecar::status::named_command;
use crate::render::compare::difference::between;
use crate::render::compare::response::Response as Compared;
use crate::render::secrets;

const CONCURRENT_QUERIES: usize = 16;
const MAX_DIFFERENCES: usize = 20;

#[derive(Debug, Serialize)]
pub(crate) struct Explanation {
    #[serde(flatten)]
    pub(crate) story: Story,
    /// For each class that has agents and may have applied the command. Empty for an export.
    pub(crate) responses: Vec<ClassResponses>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ClassResponses {
    pub(crate) class: String,
    pub(crate) agreement: Digests,
    /// Phrases such as "field /score".
    pub(crate) differences: Vec<String>,
    pub(crate) agents: Vec<AgentResponse>,
}

#[derive(Debug, Serialize)]
pub(crate) struct AgentResponse {
    pub(crate) agent: String,
    pub(crate) response: Option<Response>,
    /// The status, and the body without its ignored fields.
    #[serde(skip)]
    pub(crate) compared: Option<Compared>,
    /// Only the start of the body is compared.
    #[serde(skip)]
    pub(crate) is_cut: bool,
    /// Why there is no response.
    pub(crate) missing: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Divergence {
    pub(crate) message: String,
    /// The position of the state check that differs, if no response is known to.
    pub(crate) state_check: Option<Position>,
    /// The first differing command, or the last before the state check. `None` if it is unknown or gone.
    pub(crate) command: Option<Explanation>,
}

impl Explanation {
    pub(crate) fn mask_secrets(&mut self) {
        secrets::mask_story(&mut self.story);
        let agents = self.responses.iter_mut().flat_map(|class| &mut class.agents);
        for response in agents.flat_map(|agent| &mut agent.response) {
            secrets::mask_response(response);
        }
    }
}

impl Engine {
    pub(crate) async fn explain(&self, lookup: &Lookup) -> Result<Explanation> {
        let mut story = Box::pin(self.story(lookup)).await?;
        let mut responses = Vec::new();
        let mut resyncs = Vec::new();
        for class in &story.classes {
            let agents: Vec<_> = self.agents.iter().filter(|agent| agent.is_in(&class.class)).collect();
            let may_have_applied = matches!(
                class.result,
                CommandResult::Applied
                    | CommandResult::Unverified
                    | CommandResult::Ordered
                    | CommandResult::Unknown
            );
            if may_have_applied && !agents.is_empty() {
                responses.push(Box::pin(class_responses(class, &agents, &story)).await);
                resyncs.extend(later_resync(&class.class, &agents, story.position));
            }
        }
        story.notes.extend(resyncs);
        Ok(Explanation { story, responses })
    }

    /// Takes a number as a position, and as an ID if the source has no such position.
    pub(crate) async fn find(&self, text: &str) -> Result<Explanation> {
        let by_id = Lookup { id: Some(text.into()), ..Lookup::default() };
        let Ok(position) = text.trim().parse::<u64>() else { return self.explain(&by_id).await };
        match self.explain(&Lookup { position: Some(Position(position)), ..Lookup::default() }).await {
            Err(error) if is_not_found(&error) => {
                self.explain(&by_id).await.map_err(|other| if is_not_found(&other) { error } else { other })
            }
            result => result,
        }
    }

    /// Takes `text` as an ID first. Also returns the position that it names, if that is another command's.
    pub(crate) async fn search(&self, text: &str) -> Result<(Explanation, Option<Position>)> {
        let by_id = self.explain(&Lookup { id: Some(text.into()), ..Lookup::default() }).await;
        let Ok(position) = text.parse().map(Position) else { return Ok((by_id?, None)) };
        let by_position = Lookup { position: Some(position), ..Lookup::default() };
        let found = match by_id {
            Err(error) if is_not_found(&error) => return Ok((self.explain(&by_position).await?, None)),
            found => found?,
        };
        let is_other = found.story.position != position
            && Box::pin(self.story(&by_position)).await.is_ok_and(|story| story.request.is_some());
        Ok((found, is_other.then_some(position)))
    }

    /// The divergence that the operator or `decree dev` has found, if any.
    pub(crate) async fn divergence(&self) -> Result<Option<Divergence>> {
        let Some(finding) = self.diagnosis.findings.iter().find(|finding| finding.reason() == DIVERGED)
        else {
            return Ok(None);
        };
        let state_check = named_state_check(&finding.message).map(Position);
        let mut divergence = Divergence { message: finding.message.clone(), state_check, command: None };
        let position = match state_check {
            Some(checked) => {
                let last = Query { before: Some(checked.next()), limit: Some(1), ..Query::default() };
                Box::pin(self.page(&last)).await?.commands.first().map(|row| row.position)
            }
            None => named_command(&finding.message).map(Position),
        };
        if position.is_some() {
            match self.explain(&Lookup { position, ..Lookup::default() }).await {
                Err(error) if is_not_found(&error) => {}
                command => divergence.command = Some(command?),
            }
        }
        Ok(Some(divergence))
    }
}

/// The position of the differing state check that a message names.
fn named_state_check(message: &str) -> Option<u64> {
    let (_, rest) = message.split_once(" hold different ")?.1.split_once(") at position ")?;
    rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

/// A note about the class's last resync, if that came after `position`.
fn later_resync(class: &str, agents: &[&Agent], position: Position) -> Option<String> {
    let reports = agents.iter().flat_map(|agent| &agent.status).filter_map(|status| status.rollout.as_ref());
    let last =
        reports.filter_map(|report| report.resynced.as_ref()).max_by_key(|resynced| resynced.position)?;
    (position <= last.position).then(|| {
        format!(
            "A resync at position {} gave class {class} the state and outcomes of {}. Another pod may have answered the \
             client differently.",
            last.position, last.request.pod
        )
    })
}

async fn class_responses(class: &ClassStory, agents: &[&Agent], story: &Story) -> ClassResponses {
    let position = story.position;
    let queries = agents.iter().map(|agent| async move {
        let kept = kept_response(agent, position).await;
        let whole = match (&kept, &story.request) {
            (Ok(response), Some(request)) if response.body.cut => whole_body(agent, request, position).await,
            _ => None,
        };
        AgentResponse::new(&agent.name, kept, whole, class)
    });
    let responses: Vec<_> = futures::stream::iter(queries).buffered(CONCURRENT_QUERIES).collect().await;
    let passed = agents
        .iter()
        .copied()
        .filter(|agent| agent.digest().is_some_and(|digest| digest.position >= position));
    compare(class, responses, compare_digests(passed))
}

async fn kept_response(agent: &Agent, position: Position) -> Result<Response, String> {
    let status = agent.status.as_ref().map_err(String::clone)?;
    match agent.get::<Option<Response>>(&format!("/v1/inspect/responses/{position}")).await {
        Ok(Some(response)) => Ok(response),
        Ok(None) if !status.is_active() => Err("not active".into()),
        Ok(None) if status.has_finished(position.0) => Err("the response is not kept".into()),
        Ok(None) => Err("not applied yet".into()),
        Err(error) => Err(format!("{error:#}")),
    }
}

/// The body that [`kept_response`] cuts. `None` unless it is text that the agent has stored whole.
async fn whole_body(agent: &Agent, request: &Request, position: Position) -> Option<String> {
    #[derive(Deserialize)]
    struct Stored {
        position: Position,
        outcome: Outcome,
    }
    #[derive(Deserialize)]
    struct Outcome {
        data: String,
    }
    let stored: Stored = agent.get(&command_path(&request.id, &request.source)).await.ok()?;
    (stored.position == position && !stored.outcome.data.is_empty()).then_some(stored.outcome.data)
}

impl AgentResponse {
    fn new(agent: &str, kept: Result<Response, String>, whole: Option<String>, class: &ClassStory) -> Self {
        let is_cut = whole.is_none() && kept.as_ref().is_ok_and(|response| response.body.cut);
        let compared = kept.as_ref().ok().map(|Response { status, headers, body, .. }| {
            let response = Compared {
                status: *status,
                headers: headers.clone(),
                data: whole.unwrap_or_else(|| body.text.clone()),
                omitted_bytes: None,
            };
            Compared { headers: Vec::new(), ..response.without(&class.ignored) }
        });
        Self {
            agent: agent.into(),
            compared,
            is_cut,
            missing: kept.as_ref().err().cloned(),
            response: kept.ok(),
        }
    }
}

/// `later` compares the digests after the command. It decides where the responses are gone or cut.
fn compare(class: &ClassStory, agents: Vec<AgentResponse>, later: Digests) -> ClassResponses {
    let is_cut = agents.iter().any(|agent| agent.is_cut);
    let mut compared: Vec<_> = agents.iter().filter_map(|agent| agent.compared.clone()).collect();
    match class.digest {
        DigestOf::None => compared.clear(),
        DigestOf::Outcome if !is_cut => {}
        _ => {
            for response in &mut compared {
                response.data.clear();
            }
        }
    }
    let differences: Vec<_> = between(&compared)
        .iter()
        .take(MAX_DIFFERENCES)
        .map(|difference| difference.place.to_string())
        .collect();
    let is_whole = compared.len() > 1 && !(is_cut && class.digest == DigestOf::Outcome);
    let is_proven = later == Digests::Equal && class.digest != DigestOf::None && class.disputed_at.is_none();
    let agreement = match (differences.is_empty(), is_whole || is_proven) {
        (false, _) => Digests::Diverged,
        (true, true) => Digests::Equal,
        (true, false) => Digests::Unknown,
    };
    ClassResponses { class: class.class.clone(), agreement, differences, agents }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_checks_position_is_read_from_the_message() {
        let messages = [
            "Agents of class a hold different state (GET /state) at position 12, first in field /n. Resync.",
            "Agents of class a hold different data (table t of app.db) at position 7: a-0",
            "Agents of class a responded differently to the command at position 3.",
        ];
        assert_eq!(messages.map(named_state_check), [Some(12), Some(7), None]);
    }

    #[test]
    fn agents_agree_only_on_evidence_and_differ_only_in_what_the_digest_covers() {
        let large = "x".repeat(1 << 20);
        let large = large.as_str();
        let one = r#"{"n":1,"took":1}"#;
        let other = r#"{"n":2,"took":1}"#;
        for (digest, bodies, later, expected) in [
            (DigestOf::Outcome, vec![one, r#"{"n":1,"took":2}"#], Digests::Diverged, Digests::Equal),
            (DigestOf::Outcome, vec![one, other], Digests::Unknown, Digests::Diverged),
            (DigestOf::Status, vec![one, other], Digests::Unknown, Digests::Equal),
            (DigestOf::None, vec![one, other], Digests::Equal, Digests::Unknown),
            (DigestOf::Outcome, vec![large, large], Digests::Diverged, Digests::Unknown),
            (DigestOf::Outcome, vec![one], Digests::Unknown, Digests::Unknown),
            (DigestOf::Outcome, vec![], Digests::Equal, Digests::Equal),
        ] {
            let class = ClassStory { digest, ignored: vec!["/took".into()], ..ClassStory::default() };
            let kept = |body: &str| {
                AgentResponse::new("a", Ok(Response::new(200, &[], body.as_bytes())), None, &class)
            };
            let found = compare(&class, bodies.into_iter().map(kept).collect(), later);
            assert_eq!(found.agreement, expected, "{digest:?}, {later:?}");
        }
    }
}
