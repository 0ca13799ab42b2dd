//! Sends the leader's heartbeats to one follower, and lets a late response count for the next heartbeat.
//!
//! openraft abandons a heartbeat after one interval. If every round trip takes longer, an idle leader loses its lease and
//! refuses all proposals. The followers still hear from it, so they elect no other leader.
//!
//! A late response extends the lease by up to [`MAX_INTERVALS`] intervals too many. That is safe, because neither commits
//! nor read barriers rely on the lease.

use std::sync::Arc;

use openraft::network::RPCOption;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::endpoint::Endpoint;
use super::rpc::Error;
use crate::backend::raft::types::{AppendRequest, AppendResponse, AppendResult};
use crate::util::task;

/// How long after a heartbeat its response counts, in intervals. That is at most one election timeout.
const MAX_INTERVALS: u32 = 5;

#[derive(Debug)]
struct LateResponse {
    response: AppendResponse,
    expires: Instant,
}

#[derive(Debug, Default)]
pub(super) struct HeartbeatSender {
    late: Arc<Mutex<Option<LateResponse>>>,
}

impl HeartbeatSender {
    /// Sends a heartbeat. If its response is slow, returns the late response to an earlier one, if there is one.
    pub(super) async fn send(
        &self,
        endpoint: &Endpoint,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, Error> {
        let matching = request.prev_log_id;
        let earlier = self.late.lock().take().filter(|late| Instant::now() < late.expires);
        let limit = option.hard_ttl() * MAX_INTERVALS;
        let expires = Instant::now() + limit;
        let endpoint = endpoint.clone();
        let late = self.late.clone();
        let (respond, responded) = oneshot::channel();
        task::spawn(async move {
            let result = endpoint.append(request, limit).await;
            // A conflict refers to the entry in its own request.
            if let Err(Ok(response)) = respond.send(result)
                && response != AppendResponse::Conflict
            {
                *late.lock() = Some(LateResponse { response, expires });
            }
        });
        let own = async { responded.await.map_err(|_| Error::NoAnswer("this member has shut down".into()))? };
        let response = match earlier {
            Some(earlier) => timeout(option.soft_ttl(), own).await.unwrap_or(Ok(earlier.response))?,
            None => own.await?,
        };
        Ok(response.into_stream_result(matching, matching))
    }
}
