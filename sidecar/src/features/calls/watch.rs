//! Follows what the other agents do with the calls of a command whose handler has failed in this replica.

use std::sync::Arc;

use async_trait::async_trait;

use super::lookahead::PinnedRecords;
use super::{Calls, CommandCalls};
use crate::protocol::calls::records::CommandRecords;
use crate::replica::ports::calls::{CallActivity, CallWatch};

#[derive(Debug)]
pub(super) struct Watch {
    calls: Arc<Calls>,
    command: Arc<CommandCalls>,
    records: PinnedRecords,
}

impl Watch {
    pub(super) fn new(calls: Arc<Calls>, command: Arc<CommandCalls>) -> Self {
        let records = calls.lookahead.pin(command.position);
        Self { calls, command, records }
    }
}

#[async_trait]
impl CallWatch for Watch {
    async fn read_until_closed(&self) {
        let find = |records: &CommandRecords| records.is_closed(self.command.span).then_some(());
        self.calls.lookahead.read_until(self.command.position, find).await;
    }

    fn activity(&self) -> CallActivity {
        let find = |records: &CommandRecords| {
            Some(CallActivity {
                last_note: records.last_call_note,
                has_missed_call: records.claimed().any(|id| !self.command.has_made(id)),
                is_closed: records.is_closed(self.command.span) || records.is_trimmed,
            })
        };
        self.records.get(find).unwrap_or_default()
    }
}
