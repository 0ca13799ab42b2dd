//! Converts `agents[].apply.batch` into the sidecar's limits.

use decree_crds::engine::agents::Agent;
use decree_wire::document::batch::BatchLimits;

use super::quantity;

/// The class's limits, with defaults. An unparsable value becomes 0, which validation rejects.
pub(crate) fn limits(agent: &Agent) -> Option<BatchLimits> {
    let batch = agent.apply.as_ref()?.batch.as_ref()?;
    let default = BatchLimits::default();
    let commands = batch.max_commands.map(|commands| usize::try_from(commands).unwrap_or(0));
    let bytes = batch.max_bytes.as_ref().map(|bytes| quantity::bytes(bytes).unwrap_or(0));
    Some(BatchLimits {
        max_commands: commands.unwrap_or(default.max_commands),
        max_bytes: bytes.map_or(default.max_bytes, |bytes| usize::try_from(bytes).unwrap_or(0)),
    })
}
