//! `POST /v1/export` and `PUT /v1/import`.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::document::Order;
use decree_wire::position::Position;
use futures::{StreamExt, TryStreamExt};
use http::{StatusCode, header};

use super::state::ApiState;
use crate::agent::Agent;
use crate::backend::raft::archive::fallback::FallbackLog;
use crate::backup::export::Export;
use crate::backup::export::source::{Agents, Source};
use crate::backup::{self, Error, Summary, pipe, reexport};
use crate::server::problem::Problem;

pub(super) async fn export(State(state): State<ApiState>, request: Request) -> Result<Response, Problem> {
    let engine = state.agent.require_engine()?;
    let slot = state.stream()?;
    let body = state.budget.read(request.into_body()).await?;
    let request = match body.bytes.is_empty() {
        true => backup::Request::default(),
        false => serde_json::from_slice(&body.bytes)
            .map_err(|error| Problem::bad_request(format!("cannot parse the export request: {error}")))?,
    };
    let features = state.agent.features();
    let store = || Ok::<_, Error>((features.snapshots.store()?, features.snapshots.staging()?.clone()));
    let source = Source {
        engine: engine.name.clone(),
        log: engine.log.clone(),
        snapshots: features.snapshots.settings().map(|_| store()).transpose()?,
        skips: state.agent.document().map(|document| document.skips.clone()).unwrap_or_default(),
        unaffected: features.document().unaffected_by_skips.clone(),
        accepted_replay: features.document().accept_replay,
        agents: Agents::Running {
            class: state.agent.class().map(|class| class.name).unwrap_or_default(),
            replica: Arc::new(engine.replica.clone()),
        },
    };
    let export = Box::pin(plan(&state.agent, source, request)).await?;
    let chunks = pipe::stream_of(move |out| {
        let _slot = slot;
        // The file ends in the same message, unless the client has left.
        if let Err(error) = export.write(out) {
            tracing::warn!(%error, "cannot complete an export");
        }
    });
    let headers = [(header::CONTENT_TYPE, "application/octet-stream"), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(chunks.map(Ok::<_, Infallible>))).into_response())
}

/// On the Raft backend with S3, the export reads what the local log no longer has from the archive.
async fn plan(agent: &Agent, source: Source, request: backup::Request) -> Result<Export, Error> {
    let snapshots = &agent.features().snapshots;
    let local = agent.member().and_then(|member| member.log());
    if let Some(log) = local.and_then(|local| local.conflicting_log()) {
        // The archive continues with the other members' entries.
        return Box::pin(Export::plan(Source { log, agents: Agents::Conflicting, ..source }, request)).await;
    }
    let first = agent.features().document().first_position().filter(|first| *first > Position(0));
    let is_importing = first.is_some() && agent.progress().and_then(|progress| progress.position) <= first;
    let stores = if is_importing { None } else { local.zip(snapshots.s3()) };
    let Some((local, s3)) = stores else {
        return Box::pin(Export::plan(source, request)).await;
    };
    let area = snapshots.staging()?;
    let log = Arc::new(FallbackLog::new(local.clone(), s3?, area.clone()));
    let source = Source { log, ..source };
    match first {
        Some(first) => Box::pin(reexport::plan(source, first, area, request, std::future::pending())).await,
        None => Box::pin(Export::plan(source, request)).await,
    }
}

pub(super) async fn import(
    State(state): State<ApiState>,
    request: Request,
) -> Result<Json<Summary>, Problem> {
    let _ = state.agent.require_engine()?;
    let _slot = state.stream()?;
    let import = state.agent.features().import.get().ok_or_else(|| {
        Error::Refused(
            "this engine has its own history; import into a new engine that has spec.import".into(),
        )
    })?;
    // Until then, the topic may be an earlier engine's log, whose agents would halt at the export's records.
    let lacks_topic = state.agent.document().is_some_and(|document| match document.order() {
        Some(Order::Kafka(kafka)) => kafka.topic_id.is_none(),
        Some(Order::Pulsar(pulsar)) => pulsar.topic_id.is_none(),
        Some(Order::Group(_)) | None => false,
    });
    if lacks_topic {
        let why = "the operator has not accepted the log topic; see the engine's conditions";
        return Err(Error::Unavailable(why.into()).into());
    }
    let export = request.into_body().into_data_stream().map_err(io::Error::other);
    Ok(Json(import.upload(export.boxed()).await?))
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(detail) => Self::bad_request(detail),
            Error::Refused(detail) => {
                Self::new(StatusCode::CONFLICT, "refused", "the request was refused", detail)
            }
            Error::Unavailable(detail) => Self::unavailable(detail),
        }
    }
}
