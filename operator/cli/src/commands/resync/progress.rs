//! Makes a request for a resync, and follows it until it has succeeded or failed.

use anyhow::{Context, Result, bail};
use decree_wire::position::EngineName;
use decree_wire::resync::{Resync, ResyncFailure};

use super::channel;
use crate::client::source::{Agent, Engine, Source};
use crate::commands::approval::Wait;
use crate::util::output;

pub(super) struct Attempt<'a> {
    pub(super) source: &'a Source,
    pub(super) name: &'a EngineName,
    pub(super) request: &'a Resync,
    pub(super) wait: &'a Wait,
}

impl Attempt<'_> {
    /// Makes the request. If it has failed before, the chosen agent must first see it withdrawn.
    pub(super) async fn start(&self) -> Result<()> {
        let cleared = async || -> Result<Option<()>> {
            Ok(self.failure(&self.source.engine(self.name).await?).is_none().then_some(()))
        };
        if cleared().await?.is_none() {
            channel::withdraw(self.source, self.name, self.request).await?;
            self.wait.until("the earlier request to be withdrawn", cleared).await?;
        }
        channel::send(self.source, self.name, self.request).await
    }

    /// Returns the position of the resync. Withdraws a request that has failed.
    pub(super) async fn finish(&self) -> Result<u64> {
        let mut shown = None;
        let ended = async || Ok(self.result(&self.source.engine(self.name).await?, &mut shown));
        let position = match self.wait.until("the class to take that state", ended).await? {
            Ok(position) => position,
            Err(why) => {
                let withdrawn = channel::withdraw(self.source, self.name, self.request).await;
                withdrawn.with_context(|| {
                    format!("the resync failed ({why}), and its request could not be withdrawn")
                })?;
                bail!(
                    "the resync failed: {why}. The class continues without it. Fix the cause, and try again."
                );
            }
        };
        if !self.request.with_release {
            let pod = &self.request.pod;
            let rejoined =
                async || Ok(self.has_rejoined(&self.source.engine(self.name).await?).then_some(()));
            if self.wait.until(&format!("{pod} to continue from the snapshot"), rejoined).await.is_err() {
                output::note(&format!("{pod} is not ready yet. `decree status` shows why."));
            }
        }
        Ok(position)
    }

    fn chosen<'e>(&self, engine: &'e Engine) -> Option<&'e Agent> {
        engine.agents.iter().find(|agent| agent.name == self.request.pod)
    }

    fn failure<'e>(&self, engine: &'e Engine) -> Option<&'e ResyncFailure> {
        let report = self.chosen(engine)?.status.as_ref().ok()?.rollout.as_ref()?;
        report.resync_failure.as_ref().filter(|failure| failure.request == *self.request)
    }

    /// The position of the resync, or why it has failed. `None` until then. `shown` is the last printed abort.
    fn result(&self, engine: &Engine, shown: &mut Option<String>) -> Option<Result<u64, String>> {
        let request = self.request;
        let reports =
            || engine.agents.iter().flat_map(|agent| &agent.status).flat_map(|status| &status.rollout);
        if let Some(done) =
            reports().flat_map(|report| &report.resynced).find(|done| done.request == *request)
        {
            return Some(Ok(done.position.0));
        }
        // Once its snapshot is stored, a resync can succeed without the chosen pod.
        if reports().max_by_key(|report| report.changed).is_some_and(|report| report.chosen.is_some()) {
            return None;
        }
        if let Some(ResyncFailure { why, count, .. }) = self.failure(engine) {
            let is_retried = request.with_release && *count > 0;
            if !is_retried {
                return Some(Err(why.clone()));
            }
            if shown.replace(why.clone()).as_ref() != Some(why) {
                output::note(&format!("No success yet: {why}."));
            }
        }
        let has_lost_state = self.chosen(engine).is_none_or(|agent| {
            agent.status.as_ref().is_ok_and(|status| status.has_restarted_since(request))
        });
        has_lost_state
            .then(|| Err(format!("the application in {} has restarted since the request", request.pod)))
    }

    /// Whether the chosen pod serves again after the resync, or has been replaced under another name.
    fn has_rejoined(&self, engine: &Engine) -> bool {
        let Some(agent) = self.chosen(engine) else { return true };
        agent.status.as_ref().is_ok_and(|status| {
            let activation = status.rollout.as_ref().map(|report| report.active.number);
            status.ready && status.is_active() && activation > Some(self.request.activation)
        })
    }
}
