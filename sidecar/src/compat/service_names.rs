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
    renamed! {
        fn set_seat(&self, member: LocalMember) = set_member;
        #[must_use]
        fn seat(&self) -> Option<&LocalMember> = member;
        #[must_use]
        fn documents(&self) -> ConfigUpdates = config_updates;
        #[must_use]
        fn given_up(&self) -> &CancellationToken = cancel_waits;
        fn give_up_if_gone(&self) = cancel_waits_if_application_gone;
        #[must_use]
        fn is_alone(&self) -> bool = application_exited;
        #[must_use]
        fn refusals(&self) -> &BlockedOperations = blocked_operations;
        fn heartbeat_ended(&self, sequence: u64, result: Result<(), String>) = record_heartbeat;
        fn engine_now(&self) -> Result<Arc<Engine>, Problem> = require_engine;
    }
}

impl shutdown::Handle {
    renamed! {
        #[must_use]
        fn now(&self) -> Shutdown = current;
        async fn reached(&self, phase: Phase) = wait_for;
    }
}

impl InstanceId {
    renamed! {
        #[must_use]
        fn is_unseen(&self) -> bool = is_unidentified;
    }

    #[doc(hidden)]
    #[must_use]
    pub fn unseen() -> Self {
        Self::unidentified()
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
    renamed! {
        fn ask(&self, now: Instant) -> Result<(), String> = poll;
    }
}

impl ScriptedApp {
    renamed! {
        fn set_unwell(&self, error: Option<HealthError>) = set_health_error;
        fn give_credentials(&self) = enable_credentials;
        fn change_credentials(&self) = rotate_credentials;
        fn hang_up(&self) = close_connection;
        #[must_use]
        fn alive(&self) -> Vec<u64> = current_positions;
    }
}

impl Pod {
    renamed! {
        #[must_use]
        fn keeps(&self, class: Class) -> Class = override_class;
    }
}

impl BlockedOperations {
    renamed! {
        fn note(&self, operation: Operation, why: Option<String>) = record;
    }
}

impl MemoryLog {
    renamed! {
        fn lose_end(&self, from: Position) -> Vec<(i64, Record)> = truncate;
        fn set_away(&self, unavailable: bool) = set_unavailable;
        fn set_alone(&self, end: Option<Position>) = set_isolated;
        fn lose_answers(&self, count: usize) = drop_acks;
        fn order_twice(&self) = duplicate_appends;
    }
}

impl SwitchableLog {
    renamed! {
        fn to(&self, log: Arc<dyn Log>) = switch_to;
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
    renamed! {
        async fn pass(&self, limit: Duration) -> Result<Position, barrier::Error> = wait;
    }
}

impl BodyBudget {
    renamed! {
        async fn hold(&self, response: Response) -> Result<Response, Problem> = reserve_response;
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
    renamed! {
        fn proposed(&self, result: ProposalResult, elapsed: Duration) = record_proposal;
        fn applied(&self, elapsed: Duration, since_ordered: Duration) = record_delivery;
    }
}

impl Timeouts {
    #[doc(hidden)]
    pub const USUAL: Self = Self::DEFAULT;
}
