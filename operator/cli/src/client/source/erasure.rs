//! Begins an erasure at one agent, and follows it at all of them.

use anyhow::{Result, ensure};
use http::Method;
use serde::Deserialize;

use super::engine::Engine;
use crate::client::sidecar::status::{Erasure, Status};

#[derive(Deserialize)]
struct Begun {
    position: u64,
}

fn erasure(status: &Status) -> Option<&Erasure> {
    status.snapshots.as_ref()?.erasure.as_ref()
}

impl Engine {
    pub(crate) fn check_erasure(&self) -> Result<()> {
        ensure!(
            self.export.is_none(),
            "an export cannot be erased. Delete the file, or name a running engine."
        );
        let (_, status) = self.furthest()?;
        ensure!(
            erasure(status).is_some(),
            "erasure is off. Set spec.snapshots.eraseAfter first, for example to 720h."
        );
        Ok(())
    }

    /// Returns its position.
    pub(crate) async fn begin_erasure(&self) -> Result<u64> {
        let (agent, _) = self.furthest()?;
        Ok(Box::pin(agent.call::<Begun>(Method::POST, "/v1/erase")).await?.position)
    }

    /// The time before which nothing deleted is stored, once every agent has finished an erasure at `position` or later.
    /// Until then, returns what one of them waits for.
    pub(crate) fn erased_before(&self, position: u64) -> Result<i64, Option<String>> {
        let mut times = Vec::new();
        for agent in &self.agents {
            let status =
                agent.status.as_ref().map_err(|_| format!("pod {}, which does not respond", agent.name))?;
            let erasure = erasure(status).ok_or(None)?;
            if erasure.position < Some(position) {
                return Err(erasure.waits_for.clone());
            }
            times.extend(erasure.erased_before);
        }
        times.into_iter().min().ok_or(None)
    }
}
