//! What the tasks of an import share.

use std::sync::{Arc, OnceLock};

use decree_wire::position::{EngineName, Position};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::content::ImportedContent;
use super::verified::VerifiedFrames;
use crate::backup::format::frame::Chain;
use crate::config::import::Settings;
use crate::features::events::Events;
use crate::log::shifted::ShiftedLog;
use crate::log::{self, Log};
use crate::snapshot::Snapshots;
use crate::snapshot::settings::Bucket;

/// The engine that imports.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) engine: EngineName,
    /// The pod's name.
    pub(crate) agent: String,
    pub(crate) class: String,
    pub(crate) backend: Arc<dyn Log>,
    /// Whether the backend is a topic. A group's log starts at the first position by itself.
    pub(crate) starts_at_zero: bool,
    pub(crate) snapshots: Snapshots,
    pub(crate) events: Events,
}

/// What this agent knows about the import.
#[derive(Clone, Debug, Default)]
pub(super) enum State {
    /// Nothing, because it has not needed the imported history.
    #[default]
    Unneeded,
    Scanning(Progress),
    Complete(Arc<ImportedContent>),
    /// The import was complete, and snapshots have since replaced it.
    Trimmed,
}

/// What the log holds, as far as this agent has read it.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// The engine's classes, once the scan has found the settings and reached the log's end.
    pub(super) classes: Option<Vec<String>>,
    /// The protocol level of the log's first settings.
    pub(super) level: u32,
    /// A class that the last settings have, but the first ones lack. The export is adapted to the first.
    pub(super) added_class: Option<String>,
    /// Whether agents have applied commands of this log.
    pub(super) has_history: bool,
    /// The export that was started last, and the number of its frames.
    pub(super) export: Option<(Chain, u64)>,
    /// Who appended the last of them, and when it was read.
    pub(super) writer: Option<(String, Instant)>,
    /// Whether that was the export's last frame.
    pub(super) is_ended: bool,
}

impl State {
    pub(super) fn awaits_frames(&self) -> bool {
        matches!(self, Self::Scanning(Progress { classes: Some(_), is_ended: false, .. }))
    }
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) target: Target,
    pub(super) state: watch::Sender<State>,
    pub(super) verified: VerifiedFrames,
    /// The engine's own log and its first position, once that is configured.
    own: OnceLock<(Arc<dyn Log>, Position)>,
    settings: Mutex<Settings>,
    failure: Mutex<Option<String>>,
}

impl Shared {
    pub(super) fn new(target: Target) -> Self {
        Self {
            target,
            state: watch::Sender::default(),
            verified: VerifiedFrames::default(),
            own: OnceLock::new(),
            settings: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// The same import over `backend`, in [`State::Trimmed`].
    pub(super) fn trimmed(&self, backend: Arc<dyn Log>) -> Self {
        let trimmed = Self::new(Target { backend, ..self.target.clone() });
        trimmed.configure(self.settings.lock().clone());
        trimmed.state.send_replace(State::Trimmed);
        trimmed
    }

    pub(super) fn configure(&self, settings: Settings) {
        let first_position = settings.first_position;
        *self.settings.lock() = settings;
        if let Some(first) = first_position {
            let Target { backend, starts_at_zero, .. } = &self.target;
            let backend = Arc::clone(backend);
            self.own.get_or_init(|| {
                (if *starts_at_zero { Arc::new(ShiftedLog::new(backend, first)) } else { backend }, first)
            });
        }
    }

    pub(super) fn own_log(&self) -> Result<(&Arc<dyn Log>, Position), log::Error> {
        self.own.get().map(|(log, first)| (log, *first)).ok_or_else(|| self.pending())
    }

    pub(super) fn object(&self) -> Option<Bucket> {
        self.settings.lock().object.clone()
    }

    pub(super) fn accepted_replay(&self) -> Option<Position> {
        self.settings.lock().accepted_replay
    }

    /// Starts the scan if it has not started. Returns the state.
    pub(super) fn need(&self) -> State {
        self.state.send_if_modified(|state| {
            let starts = matches!(state, State::Unneeded);
            if starts {
                *state = State::Scanning(Progress::default());
            }
            starts
        });
        self.state.borrow().clone()
    }

    /// The error for reading the log before the import is complete.
    pub(super) fn pending(&self) -> log::Error {
        let EngineName { namespace, name } = &self.target.engine;
        let is_ended = matches!(&*self.state.borrow(), State::Scanning(Progress { is_ended: true, .. }));
        log::Error::import_pending(&match self.object() {
            _ if is_ended => "The agent is unpacking the imported export.".to_owned(),
            Some(object) => {
                format!("The engine accepts no writes until it has imported {}.", object.s3.location())
            }
            None => format!(
                "The engine accepts no writes until its import is complete. If none is running, run: decree import \
                 {name} -n {namespace} -f FILE"
            ),
        })
    }

    pub(super) fn set_failure(&self, message: String) {
        if self.failure.lock().replace(message.clone()).as_ref() != Some(&message) {
            tracing::warn!("{message}");
        }
    }

    /// The last failure, until the import is complete.
    pub(super) fn failure(&self) -> Option<String> {
        let failure = self.failure.lock();
        if failure.is_some() && matches!(*self.state.borrow(), State::Scanning(_)) {
            failure.clone()
        } else {
            None
        }
    }
}
