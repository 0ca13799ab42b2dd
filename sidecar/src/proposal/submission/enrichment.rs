//! Adds values to an admitted command. The time that this takes does not count against the client's wait.

use decree_wire::command::Command;
use tokio::time::Instant;

use super::Submission;
use crate::proposal::MAX_ENRICHING;
use crate::proposal::enrich::{Enrich, Failure};
use crate::proposal::error::Error;

impl Submission<'_> {
    pub(super) async fn enrich<E: Send>(
        &mut self,
        command: &mut Command,
        enrich: &mut dyn Enrich<Error = E>,
    ) -> Result<(), Failure<E>> {
        let proposer = self.proposer;
        let busy = Error::Busy { what: "too many commands are waiting for upstreams" };
        let _place = proposer.enriching.try_take(MAX_ENRICHING + proposer.scale.extra()).ok_or(busy)?;
        let started = Instant::now();
        let size = command.payload.len();
        let original = command.fingerprint();
        let enrichment = proposer.cancel_waits.run_until_cancelled(enrich.enrich(command));
        let enriched = match &self.ticket {
            Some(ticket) => ticket.suspend_during(enrichment).await,
            None => enrichment.await,
        };
        enriched.ok_or(Error::Draining)?.map_err(Failure::Enrichment)?;
        command.mark_enriched(original);
        if let Some(ticket) = &mut self.ticket {
            ticket.resume(command);
        }
        proposer.quota.charge(command.payload.len().saturating_sub(size));
        // The log has grown meanwhile, and a command whose head is too old is void.
        command.head = Some(proposer.head());
        self.deadline.postpone(started.elapsed());
        Ok(())
    }
}
