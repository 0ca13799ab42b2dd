//! Selects the consistency of a read, and waits until the application has what the read must see.

use decree_wire::attributes::header::READ;
use decree_wire::document::{Document, Reads};
use decree_wire::level::LogCapability;
use http::HeaderMap;
use http::header::USER_AGENT;

use super::last_write::LastWrite;
use crate::agent::{Agent, Engine};
use crate::proposal::barrier::{self, calling_command};
use crate::server::prefer;
use crate::server::problem::Problem;

/// How the health checks of Kubernetes and of load balancers, and the scrapers of metrics, name themselves.
const MONITORS: [&str; 9] = [
    "kube-probe/",
    "Prometheus/",
    "Blackbox Exporter/",
    "Datadog Agent/",
    "ELB-HealthChecker/",
    "GoogleHC/",
    "Envoy/HC",
    "Consul Health Check",
    "Amazon-Route53-Health-Check-Service",
];
/// Every scraper that follows Prometheus sends this header.
const SCRAPE_TIMEOUT: &str = "x-prometheus-scrape-timeout-seconds";

/// The default read mode of `class`, whose mode has `configured`.
pub(super) fn of_class(agent: &Agent, document: &Document, class: &str, configured: Reads) -> Reads {
    if !document.acknowledged_reads.iter().any(|name| name == class) {
        return configured;
    }
    match agent.engine().and_then(|engine| engine.replica.log().level()) {
        Some(level) if !LogCapability::AcknowledgedReads.is_in(level) => configured,
        // Other agents may be acknowledging writes before this one has read the first settings.
        Some(_) | None => Reads::Acknowledged,
    }
}

/// Returns the read mode for a request: the client's `decree-read` header, or else the class's default.
///
/// # Errors
/// Rejects an unknown header value, because the client may depend on the consistency it asked for.
pub(super) fn read_mode(headers: &HeaderMap, class: Reads) -> Result<Reads, Problem> {
    match headers.get(READ).map(|value| value.as_bytes().to_ascii_lowercase()).as_deref() {
        None if class == Reads::Acknowledged && is_monitor(headers) => Ok(Reads::Local),
        None => Ok(class),
        Some(b"acknowledged") => Ok(Reads::Acknowledged),
        Some(b"local") => Ok(Reads::Local),
        Some(b"barrier") => Ok(Reads::Barrier),
        Some(_) => Err(Problem::bad_request(
            "the decree-read header must be \"acknowledged\", \"barrier\" or \"local\"",
        )),
    }
}

/// A monitor asks about this pod, and must get its answer without a quorum too.
fn is_monitor(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map_or(&[][..], |agent| agent.as_bytes());
    headers.contains_key(SCRAPE_TIMEOUT)
        || MONITORS.iter().any(|monitor| agent.starts_with(monitor.as_bytes()))
}

/// Waits for every acknowledged write unless `mode` is local, and for the write whose token the request has.
pub(super) async fn wait_for_writes(
    agent: &Agent,
    engine: &Engine,
    headers: &HeaderMap,
    mode: Reads,
) -> Result<(), Problem> {
    if mode != Reads::Local {
        let waited = engine.acknowledgments.wait_for_read(calling_command(headers), prefer::timeout(headers));
        waited.await.map_err(|error| match error {
            // Unlike 504, this makes a client's retry reach another pod.
            barrier::Error::Late => Problem::unavailable(
                "this agent has not applied a write that may be acknowledged; try again, or send Decree-Read: local",
            ),
            error => error.into(),
        })?;
    } else if headers.contains_key(READ) {
        // The client asks not to wait.
        return Ok(());
    }
    match LastWrite::pending(agent, engine, headers) {
        Some(write) => Box::pin(write.wait(engine, headers)).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(headers: &[(&'static str, &'static str)], class: Reads) -> Reads {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        read_mode(&headers.collect(), class).unwrap()
    }

    #[test]
    fn a_monitor_reads_locally_unless_it_or_the_class_asks_for_more() {
        let probe = ("user-agent", "kube-probe/1.34");
        assert_eq!(mode(&[("user-agent", "curl/8")], Reads::Acknowledged), Reads::Acknowledged);
        assert_eq!(mode(&[probe], Reads::Acknowledged), Reads::Local);
        assert_eq!(mode(&[(SCRAPE_TIMEOUT, "10")], Reads::Acknowledged), Reads::Local);
        assert_eq!(mode(&[probe, (READ, "Acknowledged")], Reads::Local), Reads::Acknowledged);
        assert_eq!(mode(&[probe], Reads::Barrier), Reads::Barrier);
    }
}
