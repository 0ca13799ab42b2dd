//! Which failed calls a command's next attempt makes again. No I/O.
//!
//! Replicas can see different failures. For example, a stream that the application has left may break before or after
//! the application rejects the attempt. So each retry is decided in the log, and the first proposal wins.
//!
//! A decision is stored like the response to a call. It therefore has the same rules, and is part of snapshots and exports.

use super::message::RecordedResponse;
use crate::protocol::note::CallId;

/// No request has this hash, because it is not hexadecimal.
const HASH: &str = "retry";

/// The ID of a command's decision that follows `earlier` others.
pub(crate) fn decision_id(earlier: u32) -> CallId {
    CallId { hash: HASH.into(), occurrence: earlier }
}

pub(crate) fn is_decision(id: &CallId) -> bool {
    id.hash == HASH
}

/// Each of `calls` is the first with its hash in the next attempt.
pub(crate) fn encode(calls: &[CallId]) -> RecordedResponse {
    // Serializing strings and numbers cannot fail.
    RecordedResponse::whole(200, Vec::new(), serde_json::to_vec(calls).unwrap_or_default().into())
}

pub(crate) fn decode(decision: &RecordedResponse) -> Option<Vec<CallId>> {
    serde_json::from_slice(&decision.body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable() {
        let calls = vec![CallId { hash: "ab".into(), occurrence: 2 }];
        let decision = encode(&calls);
        assert_eq!(decision.body, r#"[{"hash":"ab","occurrence":2}]"#);
        assert_eq!((decode(&decision), decision_id(1).hash), (Some(calls), "retry".into()));
    }
}
