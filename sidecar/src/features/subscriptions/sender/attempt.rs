//! What the end of one POST means for its event. No I/O.

use std::time::Duration;

use decree_wire::subscription::CONFLICT_STATUS;

use crate::features::subscriptions::Response;

/// The statuses that blame the event. Any other may end, as when an expired key is replaced.
const REFUSALS: [u16; 5] = [400, 413, 415, 422, 431];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accepted,
    Refused(u16),
    /// The endpoint may have the event already, or may be unable to take it yet.
    Conflict,
    /// Calling the endpoint again is useless or harmful, until somebody has looked at it.
    Stop,
    Retry,
}

#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) verdict: Verdict,
    /// A clause that describes the response, or why there is none.
    pub(super) why: String,
    pub(super) excerpt: String,
    pub(super) retry_after: Duration,
}

impl Attempt {
    pub(super) fn new(response: Result<Response, String>) -> Self {
        let Response { status, retry_after, location, excerpt } = match response {
            Ok(response) => response,
            Err(why) => {
                return Self {
                    verdict: Verdict::Retry,
                    why,
                    excerpt: String::new(),
                    retry_after: Duration::ZERO,
                };
            }
        };
        let verdict = match status {
            200..300 => Verdict::Accepted,
            CONFLICT_STATUS => Verdict::Conflict,
            // A 302 or 303 may follow the work, or lead to a login page instead of it. A retry would repeat the first,
            // and passing over the event would lose it to the second.
            302 | 303 | 410 => Verdict::Stop,
            _ if REFUSALS.contains(&status) => Verdict::Refused(status),
            _ => Verdict::Retry,
        };
        let why = match location {
            Some(location) => format!("the endpoint responds with {status}, a redirect to {location}"),
            None => format!("the endpoint responds with {status}"),
        };
        Self { verdict, why, excerpt, retry_after: retry_after.unwrap_or_default() }
    }
}
