//! Decides through the log whether a response that the application aborted is its command's outcome.
//!
//! One abort may be an accident, so each is reported in a note. A second report, from another replica or after a
//! rebuild, shows that the command causes it. [`Ledger`](super::ledger::Ledger) counts them.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{sleep, timeout};

use super::lookahead::Lookahead;
use crate::protocol::note::Content;
use crate::replica::ports::calls::CallRecords;
use crate::util::ambient::random_id;

/// A process that is exiting can close its connections before its listener.
const EXIT_TIME: Duration = Duration::from_millis(500);
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for another replica's report before the application is rebuilt.
const SECOND_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the application is still running after its abort, which was then not a crash.
pub(super) async fn survives(has_survived: impl Fn() -> bool) -> bool {
    sleep(EXIT_TIME).await;
    has_survived()
}

/// Reports an abort, unless the log has decided already. Returns whether it is the command's outcome.
pub(super) async fn confirm(
    lookahead: &Lookahead,
    agent: &str,
    position: Position,
    status: u16,
    has_survived: impl Fn() -> bool,
) -> bool {
    let reporting = async {
        let is_running = survives(&has_survived).await;
        let note = Content::Aborted { position, status, attempt: random_id().simple().to_string() };
        if is_running && timeout(APPEND_TIMEOUT, lookahead.append(agent, note)).await.is_ok() {
            sleep(SECOND_REPORT_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        decided = lookahead.aborted_status(position) => decided == Some(Some(status)) && has_survived(),
        () = reporting => false,
    }
}
