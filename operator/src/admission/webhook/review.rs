//! The `AdmissionReview` handler. It enforces request limits and delegates the decision to injection or pacing.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::post};
use decree_crds::labels;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::core::admission::{AdmissionRequest, AdmissionResponse, AdmissionReview, Operation};
use kube::{Client, ResourceExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::engines::Engines;
use crate::admission::inject::sidecar::Sidecar;
use crate::admission::inject::{self, Admission, warnings};
use crate::admission::pacing::Pacer;
use crate::telemetry::metrics::{Metrics, ResultLabel};

/// Maximum request body size. Pods are at most a few hundred kilobytes, and the API server's own limit is 3
/// MiB.
const MAX_BODY: usize = 4 << 20;
/// Request timeout. Below the webhook configuration's timeout, so that the API server receives the reason.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for reading the body, which the API server has ready when it connects.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum bytes buffered across all requests. Any client in the cluster can call the endpoint.
const MAX_BUFFERED_BYTES: usize = 48 << 20;
/// Maximum concurrent reviews. Other requests wait for up to [`REQUEST_TIMEOUT`].
const MAX_CONCURRENT: usize = 16;

/// The state of the admission handler.
#[derive(Clone)]
pub struct Reviewer {
    engines: Arc<dyn Engines>,
    sidecar: Arc<Sidecar>,
    metrics: Metrics,
    concurrency: Arc<Semaphore>,
    buffer_budget: Arc<Semaphore>,
    pacing: Option<Pacer>,
}

/// A failure to process a review. The API server rejects the pod, and the pod's controller retries.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("invalid admission review: {0}")]
    Unreadable(String),
    #[error(transparent)]
    Engines(#[from] super::engines::Error),
    #[error("cannot serialize the patch")]
    Patch(#[from] kube::core::admission::SerializePatchError),
    #[error("the admission review is incomplete or larger than {MAX_BODY} bytes")]
    TooLarge,
    #[error("the admission review timed out after {REQUEST_TIMEOUT:?}")]
    TooSlow,
    #[error("the admission review's body did not arrive within {BODY_TIMEOUT:?}")]
    BodyTimeout,
}

impl Error {
    fn status(&self) -> StatusCode {
        match self {
            Self::Unreadable(_) => StatusCode::BAD_REQUEST,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Patch(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::Engines(_) | Self::TooSlow => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "Unreadable",
            Self::Engines(_) => "EnginesUnknown",
            Self::Patch(_) => "PatchFailed",
            Self::TooLarge => "TooLarge",
            Self::TooSlow | Self::BodyTimeout => "TooSlow",
        }
    }
}

impl Reviewer {
    /// Creates a handler. `sidecar` holds the installation's default sidecar settings.
    pub fn new(engines: Arc<dyn Engines>, sidecar: Sidecar, metrics: Metrics) -> Self {
        let concurrency = Arc::new(Semaphore::new(MAX_CONCURRENT));
        let buffer_budget = Arc::new(Semaphore::new(MAX_BUFFERED_BYTES));
        Self { engines, sidecar: Arc::new(sidecar), metrics, concurrency, buffer_budget, pacing: None }
    }

    /// Also reviews the deletions of a StatefulSet's pods, which are otherwise allowed.
    pub(super) fn with_pacing(self, client: Client) -> Self {
        Self { pacing: Some(Pacer::new(client)), ..self }
    }

    /// A router that serves `POST /inject` and `POST /pace`.
    pub fn routes(self) -> Router {
        Router::new().route("/inject", post(respond)).route("/pace", post(respond)).with_state(self)
    }

    fn count(&self, result: &'static str) {
        self.metrics.injections.get_or_create(&ResultLabel { result }).inc();
    }

    /// Reads the body, charging the memory budget for bytes received instead of the declared length. A client
    /// that sends little blocks nobody, and one that sends much and stalls times out before later requests
    /// do.
    async fn read(&self, body: Body) -> Result<(Vec<u8>, Option<SemaphorePermit<'_>>), Error> {
        let mut read = Vec::new();
        let mut permit = None::<SemaphorePermit<'_>>;
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| Error::TooLarge)?;
            if read.len() + chunk.len() > MAX_BODY {
                return Err(Error::TooLarge);
            }
            let size = u32::try_from(chunk.len()).map_err(|_| Error::TooLarge)?;
            let more = self.buffer_budget.acquire_many(size).await.expect("the semaphore is never closed");
            match &mut permit {
                Some(permit) => permit.merge(more),
                None => permit = Some(more),
            }
            read.extend_from_slice(&chunk);
        }
        Ok((read, permit))
    }

    async fn review(&self, body: &[u8]) -> Result<AdmissionResponse, Error> {
        let unreadable = |error: &dyn std::fmt::Display| Error::Unreadable(error.to_string());
        let review: AdmissionReview<Pod> =
            serde_json::from_slice(body).map_err(|error| unreadable(&error))?;
        let request: AdmissionRequest<Pod> = review.try_into().map_err(|error| unreadable(&error))?;
        let mut response = AdmissionResponse::from(&request);
        // A new pod often omits its namespace, but the request always has it.
        let namespace = request.namespace.as_deref().unwrap_or_default();
        if matches!(request.operation, Operation::Delete)
            && let Some(pod) = &request.old_object
            && let Some(pacer) = &self.pacing
        {
            return Ok(match pacer.review(namespace, pod).await {
                Some(objection) => response.deny(objection),
                None => response,
            });
        }
        let Some(pod) = &request.object else { return Ok(response) };
        let engines = match pod.labels().get(labels::ENGINE) {
            Some(wanted) => self.engines.of_namespace(namespace, wanted).await?,
            None => Vec::new(),
        };
        let engines: Vec<_> = engines.iter().map(AsRef::as_ref).collect();
        let admission = inject::admit(pod, namespace, &engines, &self.sidecar);
        let name = if request.name.is_empty() {
            pod.metadata.generate_name.as_deref().unwrap_or_default()
        } else {
            &request.name
        };
        tracing::info!(
            namespace,
            pod = name,
            result = admission.reason(),
            dry_run = request.dry_run,
            "reviewed a pod"
        );
        if !request.dry_run {
            self.count(admission.reason());
        }
        let deadlock = match &admission {
            Admission::Injected { injection, .. } => {
                warnings::restore_deadlock(pod, Some(injection.as_ref()))
            }
            Admission::Unchanged(_) | Admission::Amended { .. } => warnings::restore_deadlock(pod, None),
            Admission::Refused(_) => None,
        };
        if let Some(warning) = deadlock {
            // Nobody sees the response's warnings if a controller creates the pod.
            tracing::warn!(namespace, pod = name, "{warning}");
            response.warnings = Some(vec![warning]);
        }
        match admission {
            Admission::Unchanged(_) => Ok(response),
            Admission::Injected { mut injection, mut patch } => {
                if warnings::shows_duplicate_port(pod, &injection)
                    && !self.engines.uses_proxy_port_name(namespace).await
                {
                    injection.names_proxy_port = false;
                    patch = inject::complete_patch(pod, &injection, &engines);
                }
                if let Some(warning) = warnings::tls(pod, &injection) {
                    response.warnings.get_or_insert_default().push(warning);
                }
                Ok(response.with_patch(patch)?)
            }
            Admission::Amended { patch } => Ok(response.with_patch(patch)?),
            Admission::Refused(refusal) => Ok(deny(response, &refusal.to_string())),
        }
    }
}

fn deny(response: AdmissionResponse, message: &str) -> AdmissionResponse {
    let mut response = response.deny(message);
    response.result.code = StatusCode::UNPROCESSABLE_ENTITY.as_u16();
    response.result.reason = "Invalid".to_owned();
    response
}

async fn respond(State(reviewer): State<Reviewer>, request: Request) -> Response {
    let outcome = timeout(REQUEST_TIMEOUT, async {
        let read = timeout(BODY_TIMEOUT, reviewer.read(request.into_body())).await;
        let (body, _buffer_permit) = read.map_err(|_| Error::BodyTimeout)??;
        let _permit = reviewer.concurrency.acquire().await.expect("the semaphore is never closed");
        reviewer.review(&body).await
    });
    match outcome.await.unwrap_or(Err(Error::TooSlow)) {
        Ok(response) => Json(response.into_review()).into_response(),
        Err(error) => {
            tracing::warn!(%error, "cannot process an admission review");
            reviewer.count(error.reason());
            (error.status(), format!("{error}\n")).into_response()
        }
    }
}
