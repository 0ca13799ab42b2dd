//! Adds each agent's kept response to a story, and compares the responses as the digest does.

use anyhow::Result;
use decree_crds::engine::status::Digests;
use decree_sidecar::inspect::{ClassStory, CommandResult, Lookup, Response, Story};
use decree_wire::position::Position;
use decree_wire::settings::DigestOf;
use futures::StreamExt;
use serde::Serialize;

use super::agent::{Agent, compare_digests};
use super::engine::{DIVERGED, Engine};
use super::history::is_not_found;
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
    /// Why there is no response.
    pub(crate) missing: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Divergence {
    pub(crate) message: String,
    /// The first differing command. `None` if only states or digests are known to differ, or the command is gone.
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
                responses.push(Box::pin(class_responses(class, &agents, story.position)).await);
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

    /// The divergence that the operator or `decree dev` has found, if any.
    pub(crate) async fn divergence(&self) -> Result<Option<Divergence>> {
        let Some(finding) = self.diagnosis.findings.iter().find(|finding| finding.reason() == DIVERGED)
        else {
            return Ok(None);
        };
        let mut divergence = Divergence { message: finding.message.clone(), command: None };
        if let Some(position) = named_command(&finding.message) {
            match self.explain(&Lookup { position: Some(Position(position)), ..Lookup::default() }).await {
                Err(error) if is_not_found(&error) => {}
                command => divergence.command = Some(command?),
            }
        }
        Ok(Some(divergence))
    }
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

async fn class_responses(class: &ClassStory, agents: &[&Agent], position: Position) -> ClassResponses {
    let queries = agents.iter().map(|agent| async move {
        AgentResponse::new(&agent.name, kept_response(agent, position).await, class)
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

impl AgentResponse {
    fn new(agent: &str, kept: Result<Response, String>, class: &ClassStory) -> Self {
        let compared = kept.as_ref().ok().map(|Response { status, headers, body, .. }| {
            let whole = Compared {
                status: *status,
                headers: headers.clone(),
                data: body.text.clone(),
                omitted_bytes: None,
            };
            Compared { headers: Vec::new(), ..whole.without(&class.ignored) }
        });
        Self { agent: agent.into(), compared, missing: kept.as_ref().err().cloned(), response: kept.ok() }
    }
}

/// `later` compares the digests after the command. It decides where the responses are gone or cut.
fn compare(class: &ClassStory, agents: Vec<AgentResponse>, later: Digests) -> ClassResponses {
    let is_cut = agents.iter().flat_map(|agent| &agent.response).any(|response| response.body.cut);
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
            let kept =
                |body: &str| AgentResponse::new("a", Ok(Response::new(200, &[], body.as_bytes())), &class);
            let found = compare(&class, bodies.into_iter().map(kept).collect(), later);
            assert_eq!(found.agreement, expected, "{digest:?}, {later:?}");
        }
    }
}
