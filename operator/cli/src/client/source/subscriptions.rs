//! Lists a running engine's undelivered events, and passes on requests about them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use decree_sidecar::inspect::EventList;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use super::agent::Agent;
use super::engine::Engine;

/// The events that a request concerns.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(crate) struct Accepted {
    pub(crate) events: u64,
    /// Further events that cannot be sent again, because the log no longer has them.
    pub(crate) trimmed: u64,
}

impl Engine {
    /// Fails if no agent responds.
    pub(crate) fn reported_subscriptions(&self) -> Result<Vec<String>> {
        self.furthest()?;
        let reports = self.ranked().into_iter().flat_map(|(_, status)| &status.subscriptions);
        let names: BTreeSet<_> = reports.map(|report| report.name.clone()).collect();
        Ok(Vec::from_iter(names))
    }

    /// The subscriptions that the agents report, or only `wanted`. Fails if that leaves none.
    pub(crate) fn subscription_names(&self, wanted: Option<&str>) -> Result<Vec<String>> {
        ensure!(self.export.is_none(), "an export sends no events. Name a running engine.");
        let names = self.reported_subscriptions()?;
        ensure!(!names.is_empty(), "no agent reports a subscription. Add one to spec.subscriptions.");
        let Some(wanted) = wanted else { return Ok(names) };
        ensure!(
            names.iter().any(|name| name == wanted),
            "there is no subscription {wanted}. Choose one of: {}",
            names.join(", ")
        );
        Ok(vec![wanted.to_owned()])
    }

    pub(crate) async fn event_lists(&self, subscriptions: &[String]) -> Result<Vec<EventList>> {
        let mut lists = Vec::new();
        for name in subscriptions {
            let agent = self.sender(name)?;
            let list = Box::pin(agent.get(&path(name))).await;
            lists.push(list.with_context(|| format!("cannot query {}", agent.name))?);
        }
        Ok(lists)
    }

    /// Returns once the request is in the log.
    pub(crate) async fn request_events(
        &self,
        subscription: &str,
        verb: &str,
        events: &str,
    ) -> Result<Accepted> {
        let target =
            format!("{}/{verb}?events={}", path(subscription), utf8_percent_encode(events, NON_ALPHANUMERIC));
        let accepted = Box::pin(self.sender(subscription)?.call(Method::POST, &target)).await;
        accepted.with_context(|| format!("subscription {subscription} cannot {verb}"))
    }

    /// The agent that sends the subscription's events, because only it knows the endpoint's last response. Without
    /// one, the best agent of its class.
    fn sender(&self, subscription: &str) -> Result<&Agent> {
        let reporting = self.ranked().into_iter().filter_map(|(agent, status)| {
            Some((agent, status.subscriptions.iter().find(|report| report.name == subscription)?))
        });
        let (agent, _) = reporting.min_by_key(|(_, report)| !report.sender).ok_or_else(|| self.no_agent())?;
        Ok(agent)
    }
}

fn path(subscription: &str) -> String {
    format!("/v1/subscriptions/{}", utf8_percent_encode(subscription, NON_ALPHANUMERIC))
}
