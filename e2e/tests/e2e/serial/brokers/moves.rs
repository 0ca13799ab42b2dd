//! Brokers that moved are found by agents and by the operator, whose clients are those of before; then they come home.

use anyhow::Result;
use decree_e2e::Namespace;
use decree_e2e::cluster::BROKERS;
use decree_e2e::fixtures::manifests;
use decree_e2e::workload::posting::Tally;

use super::{LIMIT, MORE, MOVED};

/// An engine whose topic is made once they have moved.
const LATER: &str = "later";

/// Restarts each broker in turn, first the one that stayed: then one that moved leads the log.
pub(super) fn each_is_restarted(namespace: &Namespace, tally: &Tally) -> Result<()> {
    let cluster = namespace.cluster();
    cluster.stop_broker(BROKERS)?;
    // Nothing is promised while it is away: of the brokers that the engine names it is the only one left.
    cluster.start_broker(BROKERS)?;
    tally.wait_more(MORE / 2, LIMIT)?;
    namespace.apply(&manifests::replicated_recorder_engine(cluster, LATER).to_string())?;
    namespace.wait_engine(LATER, "Ready", "True", LIMIT)?;
    println!("brokers {MOVED:?} were found where they had moved to");
    for broker in MOVED {
        cluster.bring_broker_home(broker)?;
        tally.wait_more(MORE / 2, LIMIT)?;
        cluster.start_broker(broker)?;
        tally.wait_more(MORE / 2, LIMIT)?;
    }
    println!("each broker was restarted");
    Ok(())
}
