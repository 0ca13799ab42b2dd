//! Defines all of the operator's Prometheus metrics.

use std::sync::Arc;

use decree_crds::{ConsensusGroup, DecisionEngine};
use kube::runtime::reflector::Store;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::conditions::Conditions;

/// The `result` label. Values come from a fixed set and are never free text.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ResultLabel {
    /// `ok`, or a reason code.
    pub result: &'static str,
}

/// Handles to the metrics. Clones share the values.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Arc<Registry>,
    conditions: Arc<Conditions>,
    /// `decree_operator_reconcile_total{result}`.
    pub reconciles: Family<ResultLabel, Counter>,
    /// `decree_operator_reconcile_seconds`.
    pub reconcile_seconds: Histogram,
    /// `decree_operator_engines`.
    pub engines: Gauge,
    /// `decree_operator_group_reconcile_total{result}`.
    pub group_reconciles: Family<ResultLabel, Counter>,
    /// `decree_operator_group_reconcile_seconds`.
    pub group_reconcile_seconds: Histogram,
    /// `decree_operator_groups`.
    pub groups: Gauge,
    /// `decree_operator_injections_total{result}`.
    pub injections: Family<ResultLabel, Counter>,
    /// `decree_operator_identities_total{result}`.
    pub identities: Family<ResultLabel, Counter>,
    /// `decree_operator_webhook_trusted`.
    pub(crate) webhook_trusted: Gauge,
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new() -> Self {
        let mut registry = Registry::default();
        let reconciles = Family::default();
        let reconcile_seconds = Histogram::new(exponential_buckets(0.001, 4.0, 9));
        let engines = Gauge::default();
        let group_reconciles = Family::default();
        let group_reconcile_seconds = Histogram::new(exponential_buckets(0.001, 4.0, 9));
        let groups = Gauge::default();
        let injections = Family::default();
        let identities = Family::default();
        let operator = registry.sub_registry_with_prefix("decree_operator");
        operator.register("reconcile", "Engine reconciliations by result", reconciles.clone());
        operator.register(
            "reconcile_seconds",
            "Duration of engine reconciliations",
            reconcile_seconds.clone(),
        );
        operator.register("engines", "Number of watched engines", engines.clone());
        operator.register("group_reconcile", "Group reconciliations by result", group_reconciles.clone());
        operator.register(
            "group_reconcile_seconds",
            "Duration of group reconciliations",
            group_reconcile_seconds.clone(),
        );
        operator.register("groups", "Number of watched groups", groups.clone());
        operator.register("injections", "Pod admission requests by result", injections.clone());
        operator.register("identities", "Sidecar certificate requests by result", identities.clone());
        let webhook_trusted = Gauge::default();
        operator.register(
            "webhook_trusted",
            "Whether the webhook's configuration exists, and has the CA of this replica's certificate",
            webhook_trusted.clone(),
        );
        let conditions = Arc::new(Conditions::default());
        operator.register_collector(Box::new(conditions.clone()));
        Self {
            registry: Arc::new(registry),
            conditions,
            reconciles,
            reconcile_seconds,
            engines,
            group_reconciles,
            group_reconcile_seconds,
            groups,
            injections,
            identities,
            webhook_trusted,
        }
    }

    /// Exports the conditions of these objects from now on.
    pub(crate) fn watch_conditions(&self, engines: Store<DecisionEngine>, groups: Store<ConsensusGroup>) {
        self.conditions.stores.get_or_init(|| (engines, groups));
    }

    /// Exports the reason `NotHeard` for this engine, or ends it.
    pub(crate) fn set_has_unheard_agent(&self, engine: &DecisionEngine, has_unheard_agent: bool) {
        self.conditions.set_has_unheard_agent(engine, has_unheard_agent);
    }

    /// Encodes the metrics in the OpenMetrics text format.
    ///
    /// # Errors
    /// Fails if a metric cannot be encoded.
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_names_match_the_documentation() {
        let metrics = Metrics::new();
        metrics.reconciles.get_or_create(&ResultLabel { result: "ok" }).inc();
        metrics.injections.get_or_create(&ResultLabel { result: "injected" }).inc();
        metrics.identities.get_or_create(&ResultLabel { result: "issued" }).inc();
        metrics.reconcile_seconds.observe(0.1);
        metrics.group_reconciles.get_or_create(&ResultLabel { result: "ok" }).inc();
        metrics.group_reconcile_seconds.observe(0.1);
        let text = metrics.text().unwrap();
        for name in [
            r#"decree_operator_reconcile_total{result="ok"} 1"#,
            "decree_operator_reconcile_seconds_count 1",
            "decree_operator_engines 0",
            r#"decree_operator_group_reconcile_total{result="ok"} 1"#,
            "decree_operator_group_reconcile_seconds_count 1",
            "decree_operator_groups 0",
            r#"decree_operator_injections_total{result="injected"} 1"#,
            r#"decree_operator_identities_total{result="issued"} 1"#,
        ] {
            assert!(text.contains(name), "{name} is not in\n{text}");
        }
    }
}
