//! Finds the classes that have passed a blocking command because of their `receive`, and so do not prevent its skip.

use anyhow::Result;
use decree_wire::attributes::TYPE_SCHEDULE;
use decree_wire::receive::Receive;
use decree_wire::settings::Settings;
use http::Method;
use serde_json::Value;

use super::agent::Agent;
use super::class::{Class, Statuses};
use super::progress::Progress;
use crate::client::sidecar::status::Status;

/// Adds them to the unaffected classes. The caller limits the time.
pub(super) async fn find(
    progress: &mut Progress,
    classes: &[Class<'_>],
    statuses: &Statuses,
    settings: Option<&Settings>,
) {
    for (position, unaffected) in &mut progress.unaffected {
        let agents =
            classes.iter().flat_map(|class| class.agents.iter().map(move |agent| (class.launch, agent)));
        for ((launch, agent), status) in agents.zip(statuses) {
            if let Some(receive) = &launch.settings.extensions.receive
                && !unaffected.contains(&launch.class)
                && status.as_ref().and_then(Status::position) >= Some(*position)
                && has_filtered(agent, *position, receive, settings).await.unwrap_or(false)
            {
                unaffected.push(launch.class.clone());
            }
        }
    }
}

async fn has_filtered(
    agent: &Agent,
    position: u64,
    receive: &Receive,
    settings: Option<&Settings>,
) -> Result<bool> {
    let entry = agent.connect().await?.entries(Some(position)).await?.next().await?;
    // A scheduled command does not have its trigger's ID.
    if entry.is_trigger() {
        let mut schedules = settings.into_iter().flat_map(|settings| settings.schedules());
        return Ok(!schedules.any(|(_, schedule)| {
            receive.matches(TYPE_SCHEDULE, Some((schedule.method.as_str(), schedule.path.as_str())))
        }));
    }
    let found: Value = agent.connect().await?.json(Method::GET, &entry.lookup_path()).await?;
    Ok(found["state"] == "unknown")
}
