//! Holds a read's clock back, so that it does not pass a write that the read does not see.
//!
//! A command has its log time, which is earlier than its effect. With the real time, a poll for the changes since its last
//! time would miss every command that was under way. The hook therefore gives a read a clock that lags. That clock is
//! never before a command that the read does see, or before the time at which one of its tokens was issued.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue};
use serde::Deserialize;

use super::pool::Destination;
use crate::replica;
use crate::util::ambient::now_ms;

/// Covers a command that has its log time but is not committed yet, and the time until the handler reads its clock.
/// Both can take tens of milliseconds on a busy node.
const MIN_LAG_MS: i64 = 250;
/// Tokens must still expire while the replica is stuck. It also limits how far a wrong log time moves the clock ahead.
const MAX_LAG_MS: i64 = 1000;
/// How the second part of a JSON Web Token begins.
const CLAIMS_PREFIX: &[u8] = b".eyJ";
const MAX_TOKENS: usize = 4;

#[derive(Deserialize)]
struct Claims {
    iat: Option<f64>,
    nbf: Option<f64>,
}

/// The hook's header for a client's read, if the hook supports this.
pub(super) fn header(
    replica: &replica::Handle,
    to: &Destination,
    headers: &HeaderMap,
) -> Option<HeaderValue> {
    let token = replica.read_clock_token()?;
    let now = now_ms();
    let (newest_applied, unapplied_age) = replica.read_horizon(now, MAX_LAG_MS);
    let floor = newest_applied.min(now + MAX_LAG_MS).max(issued_at(headers).min(now));
    let lag = MAX_LAG_MS.min(unapplied_age + MIN_LAG_MS);
    let guard = to.guard.as_ref().and_then(|guard| guard.to_str().ok()?.strip_prefix("process"));
    let mut value =
        HeaderValue::try_from(format!("{token} clock {floor} {lag}{}", guard.unwrap_or_default())).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// When the newest JSON Web Token in any header became valid, in milliseconds, or 0. Many libraries refuse a token from the
/// future. A forged one gains nothing, because it only brings the clock nearer to the real one.
fn issued_at(headers: &HeaderMap) -> i64 {
    let parts = headers.values().flat_map(|value| {
        let value = value.as_bytes();
        let starts = memchr::memmem::find_iter(value, CLAIMS_PREFIX);
        starts.filter_map(|start| value[start + 1..].split(|byte| *byte == b'.').next())
    });
    let seconds = parts.take(MAX_TOKENS).filter_map(|part| {
        let Claims { iat, nbf } = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()?;
        Some(iat.unwrap_or_default().max(nbf.unwrap_or_default()))
    });
    (seconds.fold(0.0, f64::max) * 1000.0).ceil() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(claims: &str) -> String {
        format!("eyJhbGciOiJIUzI1NiJ9.{}.c2lnbmF0dXJl", BASE64_URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn the_newest_token_in_any_header_counts() {
        let mut headers = HeaderMap::new();
        let mut add = |name: &'static str, value: String| {
            headers.append(name, value.parse().unwrap());
            issued_at(&headers)
        };
        assert_eq!(add("referer", "https://example.org/a.eyJ".into()), 0);
        assert_eq!(add("authorization", format!("Bearer {}", token(r#"{"sub":"ann","iat":7}"#))), 7000);
        assert_eq!(add("cookie", format!("a=1; session={}; b=2", token(r#"{"iat":1,"nbf":8.5}"#))), 8500);
        assert_eq!(add("x-assertion", token(r#"{"iat":"never"}"#)), 8500);
    }
}
