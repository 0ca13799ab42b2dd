//! Appends the note that begins an erasure: periodically, or when an administrator asks.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::sleep;

use super::progress::advance;
use crate::protocol::erasure::Request;
use crate::protocol::note::{Content, Note};
use crate::snapshot::Snapshots;
use crate::snapshot::error::Error;
use crate::snapshot::settings::Settings;
use crate::util::ambient::now_ms;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the responses before a periodic erasure still answer retries, or a quarter of the interval if that is less.
const MAX_GRACE: Duration = Duration::from_secs(600);
/// Lets the requests in flight get their responses.
const FORCED_GRACE: Duration = Duration::from_secs(1);

impl Snapshots {
    /// Begins an erasure that overrides retention, and returns its position.
    pub(crate) async fn erase_now(&self) -> Result<Position, Error> {
        let request = self.new_request(None).await?;
        sleep(FORCED_GRACE).await;
        let position = self.append_request(request).await?;
        // The status can then say what it waits for, even if the replica never reaches the note.
        self.update_erasure(|progress| {
            advance(&mut progress.begun, request.begin(None, position, request.time))
        });
        Ok(position)
    }

    /// Runs until dropped. `may_request` tells whether the replica is fit and the log's level allows it.
    pub(crate) async fn request_erasures(&self, may_request: impl Fn() -> bool) {
        loop {
            sleep(POLL_INTERVAL).await;
            let interval_ms = self.erasure_policy().await.interval_ms();
            let is_due = || {
                let last = self.0.erasure.borrow().applied;
                may_request()
                    && last.is_none_or(|last| now_ms() >= last.time.saturating_add_unsigned(interval_ms))
            };
            if !is_due() {
                continue;
            }
            // An unavailable log is reported elsewhere.
            let Ok(request) = self.new_request(Some(interval_ms)).await else { continue };
            sleep(MAX_GRACE.min(Duration::from_millis(interval_ms / 4))).await;
            if is_due()
                && let Err(error) = self.append_request(request).await
            {
                tracing::info!(%error, "cannot begin an erasure");
            }
        }
    }

    /// Whatever any pod has deleted by now, it has done in a command before the head.
    async fn new_request(&self, interval_ms: Option<u64>) -> Result<Request, Error> {
        let time = now_ms();
        let before = self.log()?.confirmed_head().await.map_err(Error::failed)?;
        Ok(Request { before, time, interval_ms })
    }

    async fn append_request(&self, request: Request) -> Result<Position, Error> {
        let Settings { class, agent, .. } =
            self.settings().ok_or_else(|| Error::failed("snapshots are off"))?;
        self.log()?
            .append(&Note { agent, class, content: Content::Erase(request) }.entry())
            .await
            .map_err(Error::failed)
    }
}
