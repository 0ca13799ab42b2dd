//! Parses the `Prefer` header (RFC 7240), which sets what a client waits for and for how long.

use std::time::Duration;

use http::HeaderMap;

use crate::proposal::{DEFAULT_WAIT, MAX_WAIT, Wait};

/// Returns the requested wait. Unrecognized preferences are ignored, as the RFC requires.
pub(crate) fn wait(headers: &HeaderMap) -> Wait {
    let limit = seconds(headers).map_or(DEFAULT_WAIT, Duration::from_secs).min(MAX_WAIT);
    if preferences(headers).any(|preference| preference.eq_ignore_ascii_case("respond-async")) {
        Wait::Ordered(limit)
    } else {
        Wait::Applied(limit)
    }
}

/// Whether the client leaves it to the sidecar how long to wait.
pub(crate) fn has_default_wait(headers: &HeaderMap) -> bool {
    seconds(headers).is_none()
}

fn seconds(headers: &HeaderMap) -> Option<u64> {
    preferences(headers).find_map(|preference| {
        let (name, value) = preference.split_once('=')?;
        let value = value.trim().trim_matches('"');
        if name.trim().eq_ignore_ascii_case("wait") { value.parse().ok() } else { None }
    })
}

fn preferences(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    headers
        .get_all("prefer")
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|preference| preference.split(';').next().unwrap_or_default().trim())
}

/// Returns only how long the client waits. A proxied request always gets the application's response.
pub(crate) fn timeout(headers: &HeaderMap) -> Duration {
    let (Wait::Applied(limit) | Wait::Ordered(limit)) = wait(headers);
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(values: &[&'static str]) -> Wait {
        let pairs = values.iter().map(|v| (http::HeaderName::from_static("prefer"), v.parse().unwrap()));
        wait(&pairs.collect())
    }

    #[test]
    fn wait_and_respond_async_preferences_are_parsed() {
        assert_eq!(parse(&[]), Wait::Applied(DEFAULT_WAIT));
        assert_eq!(parse(&["wait=2"]), Wait::Applied(Duration::from_secs(2)));
        assert_eq!(parse(&["respond-async, wait=10"]), Wait::Ordered(Duration::from_secs(10)));
        assert_eq!(parse(&["handling=lenient", "Wait = \"3\"; x"]), Wait::Applied(Duration::from_secs(3)));
        assert_eq!(parse(&["wait=soon"]), Wait::Applied(DEFAULT_WAIT));
        assert_eq!(parse(&["wait=99999999"]), Wait::Applied(MAX_WAIT));
    }
}
