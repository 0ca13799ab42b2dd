//! `enrich`: puts generated values and the responses of upstreams into a command's JSON body before it is ordered.

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::command::Command;
use decree_wire::delivery::format_time;
use decree_wire::document::enrich::{Enrichment, Generate};
use futures::future::try_join_all;
use http::{HeaderMap, StatusCode, header};

use crate::agent::Agent;
use crate::proposal::Enrich;
use crate::server::body::{BodyBudget, BufferedRequest, NEVER_LARGE_BYTES};
use crate::server::header_names::{is_plain_json, is_same_header};
use crate::server::problem::Problem;
use crate::util::ambient;

mod call;
mod splice;

use call::Caller;

/// Checksums of the client's body. The application would find that they do not match the enriched one.
const CHECKSUM_HEADERS: [&str; 4] = ["content-digest", "content-md5", "digest", "repr-digest"];

/// Enriches the command of one request.
#[derive(Debug)]
pub(super) struct Enricher {
    agent: Agent,
    budget: BodyBudget,
    enrichments: Vec<Enrichment>,
    /// The limit on the enriched body's size.
    limit: usize,
    is_json: bool,
    has_content_type: bool,
    /// The enriched body's share of the budget.
    reserved: Option<BufferedRequest>,
}

/// A JSON value. An upstream's response holds its share of the budget.
enum Value {
    Text(String),
    Response(BufferedRequest),
}

impl Value {
    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Response(response) => &response.bytes,
        }
    }
}

impl Enricher {
    /// Returns `None` if there is nothing to add. `headers` are those of the client's request.
    pub(super) fn new(
        agent: &Agent,
        budget: &BodyBudget,
        enrichments: &[Enrichment],
        headers: &HeaderMap,
        limit: usize,
    ) -> Option<Self> {
        (!enrichments.is_empty()).then(|| Self {
            agent: agent.clone(),
            budget: budget.clone(),
            enrichments: enrichments.to_vec(),
            limit,
            is_json: is_plain_json(headers),
            has_content_type: headers.contains_key(header::CONTENT_TYPE),
            reserved: None,
        })
    }

    /// The client's JSON. A request without a body counts as an empty object.
    fn original(&self, command: &Command) -> Result<Bytes, Problem> {
        if command.payload.is_empty() && (self.is_json || !self.has_content_type) {
            return Ok(Bytes::from_static(b"{}"));
        }
        if self.is_json {
            return Ok(command.payload.clone());
        }
        Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "not-json",
            "the body must be JSON",
            "this request is enriched before it is ordered; send a JSON object in UTF-8, with Content-Type: \
             application/json and without Content-Encoding",
        ))
    }

    /// Returns `body` with `values`, which are in the order of the enrichments.
    fn insert<'a>(&self, body: &[u8], values: impl Iterator<Item = &'a [u8]>) -> Result<Vec<u8>, Problem> {
        let pointers = self.enrichments.iter().map(|enrichment| enrichment.into.as_str());
        splice::insert(body, &pointers.zip(values).collect::<Vec<_>>(), self.limit).map_err(|error| {
            match error {
                splice::Error::TooLarge(_) => Problem::too_large(format!("{error}; send less data")),
                _ => not_enrichable(error.to_string()),
            }
        })
    }

    async fn value(
        &self,
        enrichment: &Enrichment,
        caller: &Caller<'_>,
        now_ms: i64,
    ) -> Result<Value, Problem> {
        let Enrichment { into, generate, upstream, path, default_json, .. } = enrichment;
        let name = match generate {
            Some(Generate::Uuid) => return Ok(Value::Text(format!("\"{}\"", ambient::random_id()))),
            Some(Generate::Time) => return Ok(Value::Text(format!("\"{}\"", format_time(now_ms)))),
            None => upstream.as_deref().unwrap_or_default(),
        };
        match (caller.call(name, path.as_deref().unwrap_or_default()).await, default_json) {
            (Ok(response), _) => Ok(Value::Response(response)),
            // This pod's lack of memory must not change what the command contains.
            (Err(error), Some(default)) if !matches!(error, call::Error::OverBudget) => {
                self.agent.features().traffic.enriched_with_default(name, &error);
                Ok(Value::Text(default.trim().to_owned()))
            }
            (Err(error), _) => {
                let detail = format!(
                    "this request was not ordered, because it needs {into} and upstream {name} {error}"
                );
                let problem =
                    |status| Problem::new(status, "enrichment-failed", "an upstream failed", detail);
                // Not 504, which tells a client that its command may have been committed.
                Err(match error.retry_after() {
                    Some(wait) => problem(StatusCode::SERVICE_UNAVAILABLE).retry_in(wait),
                    None => problem(StatusCode::BAD_GATEWAY),
                })
            }
        }
    }
}

#[async_trait]
impl Enrich for Enricher {
    type Error = Problem;

    async fn enrich(&mut self, command: &mut Command) -> Result<(), Problem> {
        let body = self.original(command)?;
        let calls = self.enrichments.iter().filter(|enrichment| enrichment.upstream.is_some()).count();
        if calls > 0 {
            // A trial with the shortest values, so that a body that cannot be enriched costs no call.
            self.insert(&body, std::iter::repeat(&b"0"[..]))?;
        }
        // Commands that hold one large body and wait for another could block each other.
        let may_wait = calls == 1 && body.len() <= NEVER_LARGE_BYTES;
        let caller =
            Caller { agent: &self.agent, budget: &self.budget, limit: self.limit, may_wait, command, body };
        let now_ms = ambient::now_ms();
        let values = self.enrichments.iter().map(|enrichment| self.value(enrichment, &caller, now_ms));
        let values = try_join_all(values.collect::<Vec<_>>()).await?;
        let enriched = self.insert(&caller.body, values.iter().map(Value::as_bytes))?;
        drop(values);
        let reserved = self.budget.reserve(enriched.into(), self.limit)?;
        command.payload = self.reserved.insert(reserved).bytes.clone();
        command.content_type.get_or_insert_with(|| "application/json".to_owned());
        if let Some(request) = &mut command.request {
            request
                .headers
                .retain(|(sent, _)| !CHECKSUM_HEADERS.iter().any(|name| is_same_header(sent, name)));
        }
        Ok(())
    }
}

/// 400: the request could reach the application with a value of the client's.
pub(super) fn not_enrichable(detail: String) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "not-enrichable", "the request cannot be enriched", detail)
}
