//! Starts and stops the agent's part in handovers, and tells the listeners and the background tasks about it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::code::CODE_VARIABLE;
use decree_wire::document::Document;
use decree_wire::document::{Class, Mode};
use decree_wire::rollout::{REVISION_VARIABLE, Role, RolloutReport};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::TaskTracker;

use super::view::Participant;
use super::{Handover, View, outgoing};
use crate::config::Pod;
use crate::log::Log;
use crate::replica::Handle;
use crate::snapshot::Snapshots;

/// The revision of a pod that was not given one.
const UNKNOWN_REVISION: &str = "unknown";
/// The shortest pause between the roll calls of a retired agent.
const ROLL_CALL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct HandoverSlot {
    /// Set once the log is open, except in a backtest.
    handover: OnceLock<Arc<Handover>>,
    /// The writes that are being forwarded to an active agent. A drain waits for them.
    pub(crate) relayed_writes: TaskTracker,
    /// Notified when no known active agent accepts a forwarded request.
    pub(crate) roll_call_needed: Notify,
}

impl HandoverSlot {
    /// Makes the agent take part in handovers. `proxy` is the proxy's listen address.
    pub(crate) fn open(
        &self,
        pod: &Pod,
        class: &Class,
        proxy: SocketAddr,
        log: Arc<dyn Log>,
        snapshots: Snapshots,
    ) -> Arc<Handover> {
        let revision = std::env::var(REVISION_VARIABLE).ok().filter(|revision| !revision.is_empty());
        let code = std::env::var(CODE_VARIABLE).ok().and_then(|code| serde_json::from_str(&code).ok());
        let replicates = matches!(class.mode, Mode::Replicate { .. });
        let participant = Participant {
            agent: pod.name.clone(),
            uid: pod.uid.clone(),
            class: class.name.clone(),
            revision: revision.unwrap_or_else(|| UNKNOWN_REVISION.into()),
            code: code.unwrap_or_default(),
            address: replicates.then(|| advertised_address(proxy, &pod.ip)),
            ..Participant::default()
        };
        Arc::clone(self.handover.get_or_init(|| Handover::new(participant, log, snapshots)))
    }

    pub(crate) fn configure(&self, document: &Document) {
        let Some(handover) = self.handover.get() else { return };
        if let Some(first) = document.first_position() {
            handover.set_first_position(first);
        }
        let class = handover.view().own.class.clone();
        handover.change(|view| view.gate.configuration = document.code_gates.get(&class).cloned());
        handover.configure(document.rollouts.get(&class).cloned());
        handover.configure_sharing(document.state_sharing.get(&class).cloned());
    }

    /// Runs until dropped. `draining` completes when the agent begins to shut down.
    pub(crate) async fn run(&self, replica: &Handle, draining: impl Future<Output = ()>) {
        let Some(handover) = self.handover.get() else { return };
        let announce_shutdown = async {
            draining.await;
            handover.start_leaving();
        };
        let prepare = Box::pin(outgoing::preparation::run(handover, replica));
        tokio::join!(handover.run(replica), prepare, announce_shutdown, self.find_active_agents(handover));
    }

    async fn find_active_agents(&self, handover: &Handover) {
        loop {
            self.roll_call_needed.notified().await;
            handover.roll_call().await;
            sleep(ROLL_CALL_INTERVAL).await;
        }
    }

    /// Saves a final snapshot if no active agent stays. Call it after the drain, while the application still runs.
    pub(crate) async fn leave(&self, deadline: Instant) {
        let Some(handover) = self.handover.get() else { return };
        if self.is_used() && timeout_at(deadline, Box::pin(handover.leave())).await.is_err() {
            tracing::warn!(
                "stopping before a final snapshot was stored and copied, so another revision may have to replay the last \
                 commands; if the log is available, raise terminationGracePeriodSeconds"
            );
        }
    }

    /// `None` until the log is open, and in a backtest.
    pub(crate) fn get(&self) -> Option<&Handover> {
        self.handover.get().map(Arc::as_ref)
    }

    /// `None` for a class that has never used handovers.
    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&View) -> T) -> Option<T> {
        let view = self.handover.get()?.view();
        view.is_used().then(|| read(&view))
    }

    pub(crate) fn report(&self) -> Option<RolloutReport> {
        self.handover.get()?.report()
    }

    pub(crate) fn is_used(&self) -> bool {
        self.with_view(|_| ()).is_some()
    }

    /// Whether the class is paused for a handover.
    pub(crate) fn is_open(&self) -> bool {
        self.handover.get().is_some_and(|handover| handover.is_open())
    }

    /// The activation to whose agents this one forwards requests, if it does.
    pub(crate) fn relays_to(&self) -> Option<u32> {
        self.with_view(|view| relays(view).then_some(view.revisions.active.number))?
    }

    /// Whether this agent forwards requests, and is not about to be reset for an undo.
    pub(crate) fn keeps_relaying(&self) -> bool {
        self.with_view(|view| relays(view) && view.role() == Role::Retired && !view.is_needed()) == Some(true)
    }

    /// Whether the class has a request for a resync that has not taken effect.
    pub(crate) fn has_resync_request(&self) -> bool {
        self.with_view(|view| view.requested_resync().is_some()) == Some(true)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.with_view(|view| view.role() == Role::Active) == Some(true)
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Some(RolloutReport { active, .. }) = self.report() else { return };
        let pause = ConstGauge::new(Duration::from_millis(active.pause_ms).as_secs_f64());
        registry.register(
            "decree_handover_pause_seconds",
            "How long the last completed handover paused the class",
            pause,
        );
        let number = ConstGauge::new(i64::from(active.number));
        registry.register(
            "decree_handover_activation",
            "The number of completed handovers of the class",
            number,
        );
    }
}

fn relays(view: &View) -> bool {
    // An agent that has saved the final snapshot has no successor yet.
    let has_successor = || !view.is_leaving() || !view.is_admitted();
    let is_out_of_service = if view.role() == Role::Retired { has_successor() } else { view.was_retired };
    is_out_of_service && view.own.address.is_some()
}

/// Where other pods reach a listener.
fn advertised_address(listener: SocketAddr, pod_ip: &str) -> String {
    match pod_ip.parse() {
        _ if !listener.ip().is_unspecified() => listener.to_string(),
        Ok(ip) => SocketAddr::new(ip, listener.port()).to_string(),
        Err(_) => format!("{pod_ip}:{}", listener.port()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_address_replaces_only_a_wildcard() {
        for (listener, pod_ip, expected) in [
            ("[::]:7072", "10.1.2.3", "10.1.2.3:7072"),
            ("[::]:7072", "fd00::3", "[fd00::3]:7072"),
            ("0.0.0.0:80", "a-0.example", "a-0.example:80"),
            ("127.0.0.2:4000", "127.0.0.1", "127.0.0.2:4000"),
        ] {
            assert_eq!(advertised_address(listener.parse().unwrap(), pod_ip), expected);
        }
    }
}
