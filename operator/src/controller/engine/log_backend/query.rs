//! Queries an engine's topics on Kafka or Pulsar, subject to the reconcile cache and the concurrency limit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_wire::position::EngineName;

use crate::backend::kafka::topics::Topics;
use crate::backend::log::Error;
use crate::controller::cache::engines::{
    EngineCache, ObservedTopics, QueryPermit, SettingsScan, TopicsResult,
};
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Problem;

/// Timeout for inspecting an engine's topics.
pub(super) const INSPECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the cached response if it is fresh and covers the `required` topics, and otherwise runs `query`,
/// which also yields the client to keep open. Returns `None` if nothing is cached and the concurrency limit
/// defers the query.
pub(super) async fn cached_or(
    name: &EngineName,
    required: &[String],
    cache: &EngineCache,
    query: impl Future<Output = (Option<Arc<dyn Topics>>, TopicsResult)>,
) -> Option<TopicsResult> {
    let is_complete =
        |topics: &ObservedTopics| required.iter().all(|topic| topics.mirrored.contains_key(topic));
    let cached = cache
        .cached_topics(name, Instant::now())
        .filter(|response| response.as_ref().map_or(true, is_complete));
    if cached.is_some() {
        return cached;
    }
    let _permits = match cache.try_acquire_query(name, Instant::now()) {
        QueryPermit::Ask(permits) => permits,
        QueryPermit::Later(last) => return last,
    };
    let (client, response) = query.await;
    let now = Instant::now();
    cache.record_topics(name, client, response.clone(), now);
    cache.cached_topics(name, now).or(Some(response))
}

/// The response to report when the operator's credentials cannot be resolved.
pub(super) fn no_credentials(Problem { reason, message, .. }: &Problem) -> Error {
    Error::NoCredentials { reason, message: message.clone() }
}

/// The progress of the settings scan in the observed log topic.
pub(super) fn settings_scan(
    name: &EngineName,
    fetched: &Fetched,
    cache: &EngineCache,
) -> Option<SettingsScan> {
    let (log, _) = fetched.topics.as_ref()?.as_ref().ok()?.log.as_ref()?;
    cache.settings_scan(name, &log.id)
}
