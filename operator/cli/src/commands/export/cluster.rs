//! Exports an engine on a cluster, through one of its sidecars.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_crds::DecisionEngine;
use decree_sidecar::backup::Request;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use kube::ResourceExt;
use tokio::time::{Instant, sleep};

use crate::client::agents::{self, Agent};
use crate::client::cluster::{self, Cluster, Target, engine_conditions};
use crate::client::sidecar::backup::Download;
use crate::util::output;

const READ_ONLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Covers a change of emitter.
const CURSOR_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An engine to export.
pub(crate) struct Engine {
    cluster: Cluster,
    object: DecisionEngine,
}

impl Engine {
    pub(crate) async fn find(target: &Target, name: &str) -> Result<Self> {
        let cluster = Cluster::connect(target).await?;
        let object = cluster.engine(name).await?;
        Ok(Self { cluster, object })
    }

    pub(crate) fn object(&self) -> &DecisionEngine {
        &self.object
    }

    /// Reads through `pod`, or else through the furthest agent.
    pub(crate) async fn export(&self, mut request: Request, pod: Option<&str>) -> Result<Download> {
        if let Some(pod) = pod {
            let agents = agents::list(&self.cluster, &self.object).await?;
            let names: Vec<_> = agents.iter().map(|agent| agent.name.as_str()).collect();
            ensure!(names.contains(&pod), "there is no agent {pod}. Choose one of: {}", names.join(", "));
        }
        // Later writes do not matter to an earlier point.
        if request.until.is_none() && is_becoming_read_only(&self.object) {
            Box::pin(self.wait_until_read_only()).await?;
        }
        if self.object.spec.events.is_some() {
            request.cursors = Box::pin(self.cursors()).await?;
        }
        let attempt = async || {
            let agents = agents::list(&self.cluster, &self.object).await?;
            let eligible = agents.iter().filter(|agent| pod.is_none_or(|pod| agent.name == pod));
            let (agent, _) = agents::furthest(eligible)?;
            let download =
                agents::connect(&self.cluster, &agent.pod, &agent.status).await?.export(&request).await;
            download.with_context(|| format!("pod {}", agent.name))
        };
        Download::start(attempt).await
    }

    async fn wait_until_read_only(&self) -> Result<()> {
        output::note("Waiting for the engine to become read-only...");
        let name = self.object.name_any();
        let deadline = Instant::now() + READ_ONLY_TIMEOUT;
        while is_becoming_read_only(&self.cluster.engine(&name).await?) {
            ensure!(
                Instant::now() < deadline,
                "the engine is not read-only yet, so the export could miss writes. `decree status {name} -n {}` shows \
                 why. To export anyway, pass --until.",
                self.cluster.namespace
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Each class's events cursor. Waits briefly for the events of everything that the agents have applied by now, so
    /// that a new engine does not emit them again.
    async fn cursors(&self) -> Result<BTreeMap<String, Position>> {
        let mut agents = agents::list(&self.cluster, &self.object).await?;
        agents::furthest(agents.iter())?;
        let reached = agents.iter().filter_map(|agent| agent.status.as_ref().ok()?.furthest()).max();
        let deadline = Instant::now() + CURSOR_TIMEOUT;
        loop {
            let cursors = highest_cursors(&agents);
            let mut behind: Vec<_> =
                self.object.spec.agents.iter().map(|agent| agent.class.as_str()).collect();
            behind.retain(|class| cursors.get(*class).map(|cursor| cursor.0) <= reached);
            if behind.is_empty() {
                return Ok(cursors);
            }
            if Instant::now() >= deadline {
                output::note(&format!(
                    "warning: the events of {} are not up to date. If this engine emits them later, an engine that \
                     imports the export repeats them.",
                    behind.join(", ")
                ));
                return Ok(cursors);
            }
            sleep(POLL_INTERVAL).await;
            agents = agents::list(&self.cluster, &self.object).await?;
        }
    }
}

fn is_becoming_read_only(engine: &DecisionEngine) -> bool {
    // Otherwise the condition may be from an earlier time at which the engine was read-only.
    let is_current =
        engine.status.as_ref().and_then(|status| status.observed_generation) == engine.metadata.generation;
    let is_read_only = is_current && cluster::message(engine_conditions(engine), reason::READ_ONLY).is_some();
    engine.spec.read_only && !is_read_only
}

fn highest_cursors(agents: &[Agent]) -> BTreeMap<String, Position> {
    let mut cursors = BTreeMap::new();
    for status in agents.iter().flat_map(|agent| &agent.status) {
        if let (Some(class), Some(cursor)) = (&status.class, status.events_cursor()) {
            let highest = cursors.entry(class.clone()).or_insert(cursor);
            *highest = cursor.max(*highest);
        }
    }
    cursors
}
