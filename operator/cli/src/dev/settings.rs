//! Waits for a resumed log to receive this run's settings.
//!
//! The leader appends them soon after its election, but an agent can be ready before that. A command that came first
//! would be applied with the last run's settings, such as without the hook.

use std::time::Duration;

use anyhow::Result;
use decree_wire::settings::Settings;
use tokio::time::timeout;

use super::agent::Agent;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns once the latest settings are `wanted`, or after [`TIMEOUT`]. `agent` is ready at `position`.
pub(super) async fn wait_until_current(agent: &Agent, position: u64, wanted: &Settings) {
    let _ = timeout(TIMEOUT, follow(agent, position, wanted)).await;
}

async fn follow(agent: &Agent, position: u64, wanted: &Settings) -> Result<()> {
    let wanted = wanted.clone().without_first_start();
    let mut entries = agent.connect().await?.entries(None).await?;
    // A snapshot may have replaced the entry.
    let mut is_outdated = false;
    loop {
        let entry = entries.next().await?;
        is_outdated = entry.settings().map_or(is_outdated, |found| found.without_first_start() != wanted);
        if entry.position >= position && !is_outdated {
            return Ok(());
        }
    }
}
