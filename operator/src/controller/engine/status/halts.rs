//! `status.haltedAt`: the position of the poison command at which agents have halted.

use std::collections::BTreeMap;

use decree_wire::heartbeat::Trouble;
use kube::ResourceExt;

use crate::controller::engine::observed::{self, Fetched};

/// `poisoned` has the UIDs of the pods whose delivery in doubt has also failed in earlier pods.
pub(crate) fn lowest_position(fetched: &Fetched, poisoned: &BTreeMap<String, Trouble>) -> Option<i64> {
    let positions = observed::agents(&fetched.pods).filter_map(|pod| {
        let uid = pod.uid()?;
        let agent = fetched.view.agents.get(&uid)?;
        let heartbeat = agent.heartbeat.as_ref()?;
        if poisoned.contains_key(&uid) { heartbeat.in_doubt } else { agent.halted().and(heartbeat.poisoned) }
    });
    i64::try_from(positions.min()?.0).ok()
}
