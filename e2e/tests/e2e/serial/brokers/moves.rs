//! Agents and the operator find moved brokers with their existing clients. The brokers then return to their
//! original ports.

use anyhow::Result;
use decree_e2e::Namespace;
use decree_e2e::cluster::BROKERS;
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::Tally;

use super::{MOVED, PROGRESS_COMMANDS, TIMEOUT};

/// An engine whose topic is created after the move.
const LATER: &str = "later";

/// Restarts each broker in turn. The unmoved one goes first, so that a moved one becomes the log's leader.
pub(super) fn restart_each(namespace: &Namespace, tally: &Tally) -> Result<()> {
    let cluster = namespace.cluster();
    cluster.stop_broker(BROKERS)?;
    // No progress is expected while it is down, because it is the only valid bootstrap server.
    cluster.start_broker(BROKERS)?;
    tally.wait_more(PROGRESS_COMMANDS / 2, TIMEOUT)?;
    namespace.apply(&manifests::replicated_recorder_engine(cluster, LATER).to_string())?;
    namespace.wait_engine(LATER, "Ready", "True", TIMEOUT)?;
    println!("brokers {MOVED:?} were found at their new port");
    for broker in MOVED {
        cluster.restore_broker_port(broker)?;
        tally.wait_more(PROGRESS_COMMANDS / 2, TIMEOUT)?;
        cluster.start_broker(broker)?;
        tally.wait_more(PROGRESS_COMMANDS / 2, TIMEOUT)?;
    }
    println!("each broker was restarted");
    Ok(())
}
