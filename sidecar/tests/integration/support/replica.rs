//! The parts from which tests assemble a replica: its configuration, its application client and a filled log.

use std::path::Path;
use std::time::Duration;

use decree_sidecar::app::http::{Settings as AppSettings, Target};
use decree_sidecar::log::NewEntry;
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::replica::Config;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::position::Incarnation;
use decree_wire::probe::Restart;
use decree_wire::record;
use decree_wire::settings::Settings;
use tokio::sync::watch;

use super::settings::{CLUSTER, engine};

/// A replica of class `a` that follows a new [`MemoryLog`] and keeps its journal in `state`.
pub(crate) fn replica_config(state: &Path) -> Config {
    Config {
        engine: engine(),
        cluster: watch::channel(CLUSTER.into()).1,
        class: "a".into(),
        version: 1,
        replicates: false,
        batch: None,
        restart: Restart::Container,
        pod: String::new(),
        state: state.to_owned(),
        expected: watch::channel(Some(Incarnation("memory-1".into()))).1,
        skips: watch::channel(Default::default()).1,
    }
}

/// POSTs commands to `/apply`. The health check is a TCP connect.
pub(crate) fn app_settings(port: u16) -> AppSettings {
    AppSettings {
        port,
        target: Target::Apply { path: "/apply".into() },
        health_path: None,
        overdue_after: Duration::from_secs(120),
        deliver_headers: Default::default(),
    }
}

/// A log with `settings` and then one empty command for each ID. It is identical in every process.
pub(crate) fn filled_log(settings: Settings, ids: impl IntoIterator<Item = u64>) -> MemoryLog {
    let log = MemoryLog::new();
    log.append_record(NewEntry::Control(Control::Settings(settings)).record().unwrap(), 1);
    for id in ids {
        let command = Command { id: Some(id.to_string()), ..Command::default() };
        log.append_record(record::encode_command(&command), 1);
    }
    log
}
