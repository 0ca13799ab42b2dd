//! Keeps other [code](decree_wire::code) from replaying the commands of a class that cannot hand over.

use std::time::Duration;

use decree_wire::entry::Body;
use decree_wire::position::Position;
use tokio::time::{sleep, timeout};

use super::{Handover, RETRY_DELAY, View, messages};
use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::replica::ports::host::Host;
use crate::replica::{Halt, POLL_INTERVAL};

/// How long an agent searches the log for a command before it reports that it waits.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns once this pod's code may apply the log. It is then admitted until the sidecar exits.
pub(super) async fn pass(replica: &mut dyn Host, handover: &Handover) -> Result<(), Halt> {
    let mut has_commands = false;
    let mut follower = Follower::new(Position(0));
    while !handover.view().is_code_admitted() {
        if !has_commands {
            if replica.verify_log().await? {
                handover.change(View::rewind);
            }
            let head = replica.log_head().await?;
            match timeout(SEARCH_TIMEOUT, find_command(&*handover.log, &mut follower, head)).await {
                // There is no history to rewrite, as when the first deployment is corrected.
                Ok(false) => break,
                Ok(true) => has_commands = true,
                Err(_) => {}
            }
            follower.close();
        }
        handover.change(|view| view.gate.is_waiting = true);
        let trouble = messages::at_gate(&handover.view(), replica.engine());
        replica.set_inactive(Some(trouble));
        replica.set_waiting(None);
        let _ = timeout(POLL_INTERVAL, handover.wait(View::is_code_admitted)).await;
    }
    if handover.view().gate.is_waiting {
        replica.set_inactive(None);
    }
    handover.view.send_if_modified(|view| {
        view.gate.has_passed = true;
        std::mem::take(&mut view.gate.is_waiting)
    });
    Ok(())
}

/// Whether the log has a command before `head`, or had one. The caller applies the timeout.
async fn find_command(log: &dyn Log, follower: &mut Follower, head: Position) -> bool {
    while follower.position() < head {
        match follower.next(log, POLL_INTERVAL).await {
            Ok(batch) if batch.entries.iter().any(|stored| matches!(stored.entry.body, Body::Command(_))) => {
                return true;
            }
            Ok(_) => {}
            Err(log::Error::Trimmed { .. }) => return true,
            // An unavailable log is reported elsewhere.
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    false
}
