//! Released names of functions and methods in the listeners, the application client and the runtime.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use decree_wire::document::Class;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use decree_wire::record::Record;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::agent::shutdown::{self, Phase, Shutdown};
use crate::agent::{Agent, Engine};
use crate::app::HealthError;
use crate::app::instance::verdict::Observation;
use crate::app::instance::{self, InstanceId};
use crate::app::probe::Probe;
use crate::app::scripted::ScriptedApp;
use crate::backend::raft::member::LocalMember;
use crate::config::Pod;
use crate::config::watcher::ConfigUpdates;
use crate::log::Log;
use crate::log::failures::{BlockedOperations, Operation};
use crate::log::memory::MemoryLog;
use crate::log::switch::SwitchableLog;
use crate::proposal::{self, CommandState, Proposer, barrier};
use crate::server::body::BodyBudget;
use crate::server::listener::{Limits, Timeouts};
use crate::server::problem::Problem;
use crate::telemetry::metrics::{Metrics, ProposalResult};

pub(crate) mod in_server_api {
    pub use crate::server::api::request_drain as ask_to_drain;
}

impl Agent {
    #[doc(hidden)]
    pub fn set_seat(&self, member: LocalMember) {
        self.set_member(member);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn seat(&self) -> Option<&LocalMember> {
        self.member()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn documents(&self) -> ConfigUpdates {
        self.config_updates()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn given_up(&self) -> &CancellationToken {
        self.cancel_waits()
    }

    #[doc(hidden)]
    pub fn give_up_if_gone(&self) {
        self.cancel_waits_if_application_gone();
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.application_exited()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn refusals(&self) -> &BlockedOperations {
        self.blocked_operations()
    }

    #[doc(hidden)]
    pub fn heartbeat_ended(&self, sequence: u64, result: Result<(), String>) {
        self.record_heartbeat(sequence, result);
    }

    #[doc(hidden)]
    pub fn engine_now(&self) -> Result<Arc<Engine>, Problem> {
        self.require_engine()
    }
}

impl shutdown::Handle {
    #[doc(hidden)]
    #[must_use]
    pub fn now(&self) -> Shutdown {
        self.current()
    }

    #[doc(hidden)]
    pub async fn reached(&self, phase: Phase) {
        self.wait_for(phase).await;
    }
}

impl InstanceId {
    #[doc(hidden)]
    #[must_use]
    pub fn unseen() -> Self {
        Self::unidentified()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn is_unseen(&self) -> bool {
        self.is_unidentified()
    }
}

impl Observation {
    #[doc(hidden)]
    #[must_use]
    pub fn of(current: Result<Option<InstanceId>, instance::Error>) -> Self {
        Self::from_result(current)
    }
}

impl Probe {
    #[doc(hidden)]
    pub fn ask(&self, now: Instant) -> Result<(), String> {
        self.poll(now)
    }
}

impl ScriptedApp {
    #[doc(hidden)]
    pub fn set_unwell(&self, error: Option<HealthError>) {
        self.set_health_error(error);
    }

    #[doc(hidden)]
    pub fn give_credentials(&self) {
        self.enable_credentials();
    }

    #[doc(hidden)]
    pub fn change_credentials(&self) {
        self.rotate_credentials();
    }

    #[doc(hidden)]
    pub fn hang_up(&self) {
        self.close_connection();
    }

    #[doc(hidden)]
    #[must_use]
    pub fn alive(&self) -> Vec<u64> {
        self.current_positions()
    }
}

impl Pod {
    #[doc(hidden)]
    #[must_use]
    pub fn keeps(&self, class: Class) -> Class {
        self.override_class(class)
    }
}

impl BlockedOperations {
    #[doc(hidden)]
    pub fn note(&self, operation: Operation, why: Option<String>) {
        self.record(operation, why);
    }
}

impl MemoryLog {
    #[doc(hidden)]
    pub fn lose_end(&self, from: Position) -> Vec<(i64, Record)> {
        self.truncate(from)
    }

    #[doc(hidden)]
    pub fn set_away(&self, unavailable: bool) {
        self.set_unavailable(unavailable);
    }

    #[doc(hidden)]
    pub fn set_alone(&self, end: Option<Position>) {
        self.set_isolated(end);
    }

    #[doc(hidden)]
    pub fn lose_answers(&self, count: usize) {
        self.drop_acks(count);
    }

    #[doc(hidden)]
    pub fn order_twice(&self) {
        self.duplicate_appends();
    }
}

impl SwitchableLog {
    #[doc(hidden)]
    pub fn to(&self, log: Arc<dyn Log>) {
        self.switch_to(log);
    }
}

impl Proposer {
    #[doc(hidden)]
    pub async fn whereabouts(
        &self,
        id: String,
        source: Option<String>,
    ) -> Result<CommandState, proposal::Error> {
        self.command_state(id, source).await
    }
}

impl barrier::Handle {
    #[doc(hidden)]
    pub async fn pass(&self, limit: Duration) -> Result<Position, barrier::Error> {
        self.wait(limit).await
    }
}

impl BodyBudget {
    #[doc(hidden)]
    pub async fn hold(&self, response: Response) -> Result<Response, Problem> {
        self.reserve_response(response).await
    }
}

impl Limits {
    #[doc(hidden)]
    #[must_use]
    pub const fn of(connections: usize) -> Self {
        Self::new(connections)
    }
}

impl Problem {
    #[doc(hidden)]
    #[must_use]
    pub fn troubled(trouble: &Trouble) -> Self {
        Self::from_trouble(trouble)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn about(self, id: Option<String>, position: Option<Position>) -> Self {
        self.with_command(id, position)
    }
}

impl Metrics {
    #[doc(hidden)]
    pub fn proposed(&self, result: ProposalResult, elapsed: Duration) {
        self.record_proposal(result, elapsed);
    }

    #[doc(hidden)]
    pub fn applied(&self, elapsed: Duration, since_ordered: Duration) {
        self.record_delivery(elapsed, since_ordered);
    }
}

impl Timeouts {
    #[doc(hidden)]
    pub const USUAL: Self = Self::DEFAULT;
}
