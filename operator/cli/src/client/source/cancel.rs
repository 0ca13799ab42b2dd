//! Asks one agent of each class to cancel a command.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use http::Method;
use serde::{Deserialize, Serialize};

use super::engine::Engine;
use crate::client::sidecar::status_code;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Canceled {
    #[serde(default)]
    pub(crate) class: String,
    pub(crate) position: u64,
}

impl Engine {
    /// Fails if a class cannot be asked, or if none had anything to cancel.
    pub(crate) async fn cancel(
        &self,
        id: &str,
        source: Option<&str>,
        report: impl Fn(&Canceled),
    ) -> Result<()> {
        ensure!(self.export.is_none(), "an export has no running commands. Name a running engine.");
        self.furthest()?;
        let parameters = [("id", id)].into_iter().chain(source.map(|source| ("source", source)));
        let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let mut unasked: BTreeSet<_> = self.agents.iter().filter_map(|agent| agent.class.clone()).collect();
        let mut has_canceled = false;
        let mut refusals = Vec::new();
        let mut failures = Vec::new();
        for (agent, _) in self.ranked() {
            let Some(class) = agent.class.as_ref().and_then(|class| unasked.take(class)) else { continue };
            match Box::pin(agent.call(Method::POST, &format!("/v1/cancel?{query}"))).await {
                Ok(Canceled { position, .. }) => {
                    has_canceled = true;
                    report(&Canceled { class, position });
                }
                Err(error) => {
                    let is_refusal = matches!(status_code(&error), Some(404 | 409));
                    let list = if is_refusal { &mut refusals } else { &mut failures };
                    list.push(format!("class {class}: {error:#}"));
                }
            }
        }
        failures.extend(unasked.iter().map(|class| format!("class {class}: no agent responds")));
        ensure!(failures.is_empty(), "cannot cancel the command in {}", failures.join("; "));
        ensure!(has_canceled, "nothing was canceled in {}", refusals.join("; "));
        Ok(())
    }
}
