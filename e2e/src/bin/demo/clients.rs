//! Clients that continuously write policy and data through the engine's Service.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail};
use decree_e2e::client;
use decree_e2e::util::wait;
use serde_json::json;

pub(crate) const CLIENTS: usize = 4;
/// Number of customers. Each is updated at least once.
const CUSTOMERS: usize = 100;
const PACE: Duration = Duration::from_millis(10);
const POLICY: &str = include_str!("discount.rego");
/// How long a client retries one write.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Statistics of the writes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteStats {
    /// Number of writes.
    pub(crate) count: usize,
    /// Latency of the slowest write, including retries.
    pub(crate) longest: Duration,
}

/// Uploads the policy, then writes data from [`CLIENTS`] clients. Calls `midway` midway, keeps writing
/// until it returns, and returns its result with the statistics.
///
/// Clients need no knowledge of Decree beyond retrying with the same idempotency key.
pub(crate) fn write<T>(service: &str, midway: impl FnOnce() -> Result<T>) -> Result<(WriteStats, T)> {
    // Keys are unique per run, so that a second demo on the same log is not deduplicated against the first.
    let run = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    send(&format!("{run}-policy"), "PUT", &format!("{service}/v1/policies/discount"), "text/plain", POLICY)?;
    let data = format!("{service}/v1/data/discounts");
    send(&format!("{run}-data"), "PUT", &data, "application/json", "{}")?;
    let sent = AtomicUsize::new(0);
    let stop = AtomicBool::new(false);
    let client = |client: usize| {
        let mut longest = Duration::ZERO;
        for number in (client..).step_by(CLIENTS) {
            if number >= CUSTOMERS && stop.load(Ordering::Relaxed) {
                break;
            }
            let customer = number % CUSTOMERS;
            let patch =
                json!([{"op": "add", "path": format!("/customer-{customer}"), "value": customer % 7}]);
            let id = format!("{run}-{number}");
            let patch = patch.to_string();
            longest = longest.max(send(&id, "PATCH", &data, "application/json-patch+json", &patch)?);
            sent.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(PACE);
        }
        anyhow::Ok(longest)
    };
    std::thread::scope(|scope| {
        let client = &client;
        let clients: Vec<_> = (0..CLIENTS).map(|n| scope.spawn(move || client(n))).collect();
        let half = || Ok((sent.load(Ordering::Relaxed) * 2 >= CUSTOMERS).then_some(()));
        let work_result = wait::until("half of the writes", RETRY_TIMEOUT, half).and_then(|()| midway());
        stop.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        for client in clients {
            longest = longest.max(client.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        Ok((WriteStats { count: sent.load(Ordering::Relaxed), longest }, work_result?))
    })
}

/// Retries one write until it succeeds, and returns the total latency.
fn send(id: &str, method: &str, url: &str, content_type: &str, body: &str) -> Result<Duration> {
    let start = Instant::now();
    loop {
        let request = ureq::http::Request::builder()
            .method(method)
            .uri(url)
            .header("content-type", content_type)
            .header("idempotency-key", id)
            .body(body)?;
        let outcome = client::http(url, Duration::from_secs(10)).run(request);
        match outcome {
            Ok(response) if response.status().is_success() => return Ok(start.elapsed()),
            Ok(mut response) if !matches!(response.status().as_u16(), 429 | 502..=504) => {
                bail!("{method} {url}: {} {}", response.status(), response.body_mut().read_to_string()?)
            }
            _ if start.elapsed() < RETRY_TIMEOUT => std::thread::sleep(Duration::from_millis(100)),
            Ok(response) => bail!("{method} {url}: still {} after retrying for a minute", response.status()),
            Err(error) => return Err(error).with_context(|| format!("{method} {url}")),
        }
    }
}
