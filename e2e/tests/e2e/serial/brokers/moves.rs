//! Agents and the operator find moved brokers with their existing clients. The brokers then return to their
//! original ports.

use anyhow::Result;
use decree_e2e::Namespace;
use decree_e2e::cluster::BROKERS;
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::Tally;

use super::{LIMIT, MORE, MOVED};

/// An engine whose topic is created after the move.
const LATER: &str = "later";

/// Restarts each broker in turn. The unmoved one goes first, so that a moved one becomes the log's leader.
pub(super) fn each_is_restarted(namespace: &Namespace, tally: &Tally) -> Result<()> {
    let cluster = namespace.cluster();
    cluster.stop_broker(BROKERS)?;
    // No progress is expected while it is down, because it is the only valid bootstrap server.
    cluster.start_broker(BROKERS)?;
    tally.wait_more(MORE / 2, LIMIT)?;
    namespace.apply(&manifests::replicated_recorder_engine(cluster, LATER).to_string())?;
    namespace.wait_engine(LATER, "Ready", "True", LIMIT)?;
    println!("brokers {MOVED:?} were found at their new port");
    for broker in MOVED {
        cluster.bring_broker_home(broker)?;
        tally.wait_more(MORE / 2, LIMIT)?;
        cluster.start_broker(broker)?;
        tally.wait_more(MORE / 2, LIMIT)?;
    }
    println!("each broker was restarted");
    Ok(())
}
