//! Writes the details of a refusal to the sidecar's log. Any client can cause one, so rate and length are bounded.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(60);
const MAX_MESSAGES: usize = 10;
const MAX_MESSAGE_BYTES: usize = 2048;
/// Long enough for the longest `jwt.issuer`, because two issuers often differ only at the end.
const MAX_VALUE_BYTES: usize = 520;

/// Logs at most [`MAX_MESSAGES`] in any [`WINDOW`], and no message twice in it.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    recent: Mutex<Vec<(Instant, String)>>,
}

impl Reporter {
    pub(super) fn warn(&self, message: String) {
        let message = shorten(message, MAX_MESSAGE_BYTES);
        if self.admit(&message) {
            tracing::warn!("{message}");
        }
    }

    fn admit(&self, message: &str) -> bool {
        let mut recent = self.recent.lock();
        recent.retain(|(logged, _)| logged.elapsed() < WINDOW);
        if recent.len() == MAX_MESSAGES || recent.iter().any(|(_, earlier)| earlier == message) {
            return false;
        }
        recent.push((Instant::now(), message.to_owned()));
        true
    }
}

/// Formats a value from a token or an issuer as JSON of bounded length.
pub(super) fn quote(value: impl serde::Serialize) -> String {
    shorten(serde_json::to_string(&value).unwrap_or_default(), MAX_VALUE_BYTES)
}

fn shorten(mut text: String, limit: usize) -> String {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeats_and_floods_are_dropped_until_the_window_has_passed() {
        let reporter = Reporter::default();
        assert!(reporter.admit("same"));
        assert!(!reporter.admit("same"));
        let admitted = (0..100).filter(|number| reporter.admit(&number.to_string())).count();
        assert_eq!(admitted, MAX_MESSAGES - 1);
        tokio::time::sleep(WINDOW).await;
        assert!(reporter.admit("same"));
    }

    #[test]
    fn a_quoted_value_is_one_short_line() {
        assert_eq!(quote("a\n\u{1b}"), r#""a\n\u001b""#);
        assert_eq!(quote("é".repeat(1000)), format!("\"{}…", "é".repeat(259)));
    }
}
