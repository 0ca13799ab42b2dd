//! What an agent reports besides its digest, so that the operator can tell where and how replicas differ.
//!
//! A heartbeat carries a short hash of each recent response, so the operator can name the first command on which
//! replicas differ. It has room for `MAX_RESPONSES` positions. Above about 1,000 commands per second, the operator can
//! therefore only say that the difference is at or before some position.

use serde::{Deserialize, Serialize};

use crate::position::Position;

/// Maximum number of positions in [`Responses`].
pub const MAX_RESPONSES: usize = 1024;
/// Maximum number of requests that [`Responses`] describes.
pub const MAX_REQUESTS: usize = 32;
/// Maximum length of a request's description in bytes.
const MAX_DESCRIPTION: usize = 256;

/// The evidence for comparing one agent with the others of its class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// [`crate::settings::ClassSettings::digest_generation`] at the agent's position. Reports from different
    /// generations are not comparable.
    pub generation: u64,
    /// The result of the last state check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<StateHash>,
    /// The responses of the last few seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub responses: Option<Responses>,
}

/// The hash of the application's response to a state check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHash {
    /// The last position processed before the check.
    pub position: Position,
    /// The requested path. Agents receive a change of it at different times.
    pub path: String,
    /// The SHA-256 of the response body in hexadecimal, or the [hashes of a volume's files](crate::file_state).
    pub hash: String,
}

/// Fingerprints of the responses at consecutive positions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Responses {
    /// The position of the first fingerprint.
    pub first: Position,
    /// One for each position.
    pub fingerprints: Vec<ResponseFingerprint>,
    /// The method and path of the newest requests.
    #[serde(default)]
    pub requests: Vec<(Position, String)>,
}

/// A response's status, and two bytes of its body's hash if the digest covers the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ResponseFingerprint(u32);

/// What an agent remembers about a command that its application has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnsweredCommand {
    /// The command's position.
    pub position: Position,
    /// The application's response.
    pub response: ResponseFingerprint,
    /// The status in the log's history, once it has one.
    pub recorded: Option<u16>,
    /// This agent has returned the response to a client.
    pub acknowledged: bool,
}

impl AnsweredCommand {
    /// Combines the fields, in their order.
    pub fn new(
        position: Position,
        response: ResponseFingerprint,
        recorded: Option<u16>,
        acknowledged: bool,
    ) -> Self {
        Self { position, response, recorded, acknowledged }
    }
}

impl ResponseFingerprint {
    /// Marks a position without a response that the digest covers.
    pub const NONE: Self = Self(0);

    /// Combines a status with the start of a body's hash.
    pub fn new(status: u16, body: [u8; 2]) -> Self {
        Self(u32::from(status) << 16 | u32::from(u16::from_be_bytes(body)))
    }

    /// The fingerprint as the input of a hash.
    pub fn to_be_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    /// The response's status.
    pub fn status(self) -> u16 {
        (self.0 >> 16) as u16
    }

    /// The start of the body's hash.
    pub fn body(self) -> u16 {
        self.0 as u16
    }
}

impl Comparison {
    /// Returns whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Drops whatever exceeds the limits, because any client may write a heartbeat.
    pub(crate) fn truncate_to_limits(&mut self) {
        if let Some(responses) = &mut self.responses {
            responses.fingerprints.truncate(MAX_RESPONSES);
            responses.requests.retain(|(_, request)| request.len() <= MAX_DESCRIPTION);
            responses.requests.truncate(MAX_REQUESTS);
        }
    }
}

impl Responses {
    /// The fingerprint at `position`, if there is one.
    pub fn at(&self, position: Position) -> Option<ResponseFingerprint> {
        let index = usize::try_from(position.0.checked_sub(self.first.0)?).ok()?;
        self.fingerprints.get(index).copied().filter(|found| *found != ResponseFingerprint::NONE)
    }

    /// The first position at which both have a fingerprint and those differ.
    pub fn first_difference(&self, other: &Self) -> Option<Position> {
        let end = |side: &Self| side.first.0.saturating_add(side.fingerprints.len() as u64);
        let shared = self.first.0.max(other.first.0)..end(self).min(end(other));
        shared.map(Position).find(|at| self.at(*at).zip(other.at(*at)).is_some_and(|(a, b)| a != b))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_positions_that_both_cover_can_differ() {
        let responses = |first, statuses: &[u16]| Responses {
            first: Position(first),
            fingerprints: statuses.iter().map(|status| ResponseFingerprint::new(*status, [0; 2])).collect(),
            requests: vec![],
        };
        let local = responses(10, &[200, 0, 200, 200]);
        assert_eq!(local.first_difference(&responses(11, &[500, 200, 404, 500])), Some(Position(13)));
        assert_eq!(local.first_difference(&responses(14, &[500])), None);
        assert_eq!(local.first_difference(&responses(u64::MAX, &[500, 500])), None);
    }
}
