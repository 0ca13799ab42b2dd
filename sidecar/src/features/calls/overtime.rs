//! Ends the recorded streams of a command whose own response has exceeded `streamTimeout`.
//!
//! Closing the response's connection would stop the handler at another point in each replica, and not at all in a faster
//! replay. A break in the log reaches every handler after the same unit.

use std::convert::Infallible;

use decree_wire::position::Position;

use super::Calls;
use crate::protocol::calls::records::CommandRecords;
use crate::protocol::note::Content;

impl Calls {
    /// Breaks each stream of `command` that is open, or begins later. Its calls must be reading the log.
    pub(crate) async fn break_streams(&self, command: Position) -> Infallible {
        let records = self.lookahead.pin(command);
        loop {
            let end = records.wait_for(|records: &CommandRecords| records.stream_break(command)).await;
            tracing::warn!(position = %command, "breaking a recorded stream, because app.streamTimeout has passed");
            let id = end.id.clone();
            self.lookahead.append(&self.elections.agent, Content::CallBatch(vec![end])).await;
            records.wait_for(|records| records.stream(&id).is_none().then_some(())).await;
        }
    }
}
