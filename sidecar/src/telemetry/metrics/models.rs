//! The tokens and the duration of the calls that this pod makes to models, by OpenTelemetry's conventions for generative AI.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::protocol::call_request::model::{GEMINI, ModelCall};
use crate::protocol::calls::usage::Usage;

/// Clients may choose a model's name, so further ones share a label.
const MAX_MODELS: usize = 32;
const OTHER: &str = "_OTHER";

type Labels = Vec<(&'static str, String)>;
type Histograms = Family<Labels, Histogram, fn() -> Histogram>;

#[derive(Clone, Debug)]
pub(crate) struct ModelMetrics {
    models: Arc<Mutex<BTreeSet<String>>>,
    tokens: Histograms,
    duration: Histograms,
    cached: Family<Labels, Counter>,
    without_usage: Family<Labels, Counter>,
}

impl Default for ModelMetrics {
    fn default() -> Self {
        let metrics = Self {
            models: Arc::default(),
            tokens: Family::new_with_constructor(|| Histogram::new(exponential_buckets(1.0, 4.0, 14))),
            duration: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.01, 2.0, 14))),
            cached: Family::default(),
            without_usage: Family::default(),
        };
        // A dashboard then shows 0 before the first call.
        drop(metrics.tokens.get_or_create(&with_type(labels(OTHER, OTHER), "input")));
        metrics
    }
}

impl ModelMetrics {
    /// Records a call to which the model has responded with a 2xx status.
    pub(crate) fn record(&self, call: &ModelCall, usage: &Usage, took: Duration) {
        let name = call.name.as_deref().or(usage.model.as_deref()).filter(|name| self.admit(name));
        let labels = labels(&call.provider, name.unwrap_or(OTHER));
        self.duration.get_or_create(&labels).observe(took.as_secs_f64());
        for (kind, tokens) in [("input", usage.input_tokens), ("output", usage.output_tokens)] {
            if let Some(tokens) = tokens {
                self.tokens.get_or_create(&with_type(labels.clone(), kind)).observe(tokens as f64);
            }
        }
        if let Some(cached) = usage.cached_tokens {
            self.cached.get_or_create(&labels).inc_by(cached);
        }
        if usage.input_tokens.is_none() || usage.output_tokens.is_none() {
            self.without_usage.get_or_create(&labels).inc();
        }
    }

    /// Whether `name` may be a label's value. The encoder escapes nothing.
    fn admit(&self, name: &str) -> bool {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte));
        let mut models = self.models.lock();
        if is_plain && !name.is_empty() && models.len() < MAX_MODELS {
            models.insert(name.to_owned());
        }
        models.contains(name)
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let Self { tokens, duration, cached, without_usage, .. } = self.clone();
        registry.register("gen_ai_client_token_usage", "Tokens of each call to a model", tokens);
        registry.register(
            "gen_ai_client_operation_duration_seconds",
            "Time from a call to a model until the end of its response",
            duration,
        );
        registry.register(
            "decree_model_cached_tokens",
            "Input tokens that a model read from its cache",
            cached,
        );
        registry.register(
            "decree_model_calls_without_usage",
            "Calls to a model whose response lacked a token count",
            without_usage,
        );
    }
}

fn labels(provider: &str, model: &str) -> Labels {
    let operation = if provider == GEMINI { "generate_content" } else { "chat" };
    vec![
        ("gen_ai_operation_name", operation.into()),
        ("gen_ai_provider_name", provider.into()),
        ("gen_ai_request_model", model.into()),
    ]
}

fn with_type(mut labels: Labels, kind: &str) -> Labels {
    labels.push(("gen_ai_token_type", kind.into()));
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_labels_are_bounded_and_a_missing_count_is_not_zero() {
        let metrics = ModelMetrics::default();
        let usage = Usage { input_tokens: Some(7), ..Usage::default() };
        for name in std::iter::once("a\"b".into()).chain((0..=MAX_MODELS).map(|number| number.to_string())) {
            metrics.record(&ModelCall { provider: "p".into(), name: Some(name) }, &usage, Duration::ZERO);
        }
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let unknown: Vec<_> = text.lines().filter(|line| line.starts_with("decree_model_calls")).collect();
        assert_eq!(unknown.len(), MAX_MODELS + 1);
        assert!(unknown.iter().any(|line| line.ends_with("\"_OTHER\"} 2")), "{text}");
        assert!(!text.contains("output"), "{text}");
    }
}
