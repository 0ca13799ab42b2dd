//! Snapshots in `/status`, heartbeats and metrics.

use std::sync::atomic::Ordering;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use decree_wire::snapshot::SnapshotReport;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde::Serialize;

use super::erasure::progress::ErasureStatus;
use super::manifest::SnapshotId;
use super::{Snapshots, catalog};
use crate::util::now_ms;

/// The `snapshots` section of `/status`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotStatus {
    newest: Option<SnapshotReport>,
    /// The positions of the class's usable snapshots, oldest first.
    kept: Vec<Position>,
    /// The earliest time at which the class can be exported, or null for the log's start. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    restorable_from: Option<Option<i64>>,
    /// The snapshot from which this process last restored the application.
    restored: Option<Position>,
    busy: bool,
    saved: u64,
    failed: u64,
    /// The uncompressed size of the newest snapshot's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    state_bytes: Option<u64>,
    /// The size of the sidecar's volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_bytes: Option<u64>,
    /// How long this agent took to build and store its last snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    save_ms: Option<u64>,
    /// How long commands waited for the copy of the newest snapshot, if this agent took it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    erasure: Option<ErasureStatus>,
}

impl Snapshots {
    /// Describes the stored snapshots of this agent's class.
    pub(crate) fn newest(&self) -> Option<SnapshotReport> {
        let active = self.active()?;
        let catalog = self.catalog()?;
        let settings = &active.settings;
        // The operator would take a class's start to include the earlier commands, and refuse to skip one.
        let newest = catalog.of(&settings.class).next_back().filter(|manifest| !manifest.is_start())?;
        let mut trusted: Vec<_> = catalog.trusted_of(&settings.class).collect();
        // The operator also learns from this report how far back a replica can be rebuilt. None reads the archive.
        if settings.stores_log && settings.has_bucket() {
            trusted = settings.recent(&trusted);
        }
        let mut trim_before =
            catalog::trim_bound([&settings.class], trusted.iter().copied(), settings.copies());
        // A member keeps the unsent events by itself, so they need not hide the oldest snapshot.
        if settings.stores_log {
            trim_before = trim_before.and(trusted.first().map(|oldest| oldest.id.position));
        }
        // An archived snapshot allows no trim, but it needs its entries once it is restored.
        let mut retainable = catalog.of(&settings.class).filter(|manifest| catalog.is_retainable(manifest));
        if !settings.stores_log
            && let Some(archived) = retainable.find(|manifest| catalog.archived_part(manifest).is_some())
        {
            trim_before = trim_before.min(Some(archived.needed_from()));
        }
        // Retention keeps a topic's start only if it is still there. Nothing is reported until that is known.
        if let Some(retention) = settings.retention
            && !settings.stores_log
            && self.log_start()? == Position(0)
        {
            let class = std::slice::from_ref(&settings.class);
            trim_before = trim_before.min(Some(retention.bound(class, &trusted, self.retention_time())));
        }
        Some(SnapshotReport {
            position: newest.id.position,
            bytes: newest.bytes(),
            time: newest.time,
            trim_before,
            erased_before: self.0.erasure.borrow().status().erased_before,
        })
    }

    /// The class's oldest snapshot, if unsent events keep the reported `trim_before` below it.
    pub(crate) fn oldest_after_backlog(&self) -> Option<Position> {
        let active = self.active()?;
        let catalog = self.catalog()?;
        let oldest = catalog.trusted_of(&active.settings.class).next()?;
        (oldest.events.unsent_from? == self.newest()?.trim_before?).then_some(oldest.id.position)
    }

    /// Returns `None` if snapshots are off.
    pub(crate) fn status(&self) -> Option<SnapshotStatus> {
        let active = self.active()?;
        let catalog = self.catalog();
        let kept = catalog.iter().flat_map(|catalog| catalog.of(&active.settings.class));
        let newest = self.newest();
        let is_newest = |position| newest.is_some_and(|newest| newest.position == position);
        let pause = self.0.pause.lock().filter(|(position, _)| is_newest(*position));
        Some(SnapshotStatus {
            newest,
            kept: kept.map(|manifest| manifest.id.position).collect(),
            restorable_from: catalog
                .as_ref()
                .and_then(|catalog| self.restorable_from(&active.settings, catalog)),
            restored: *self.0.restored.lock(),
            busy: self.is_busy(),
            saved: self.0.saves.load(Ordering::Relaxed),
            failed: self.0.failures.load(Ordering::Relaxed),
            state_bytes: catalog
                .as_ref()
                .and_then(|catalog| catalog.of(&active.settings.class).next_back()?.state.length()),
            volume_bytes: *self.0.volume_bytes.lock(),
            save_ms: self.0.save_time.lock().map(|time| time.as_millis() as u64),
            pause_ms: pause.map(|(_, pause)| pause.as_millis() as u64),
            erasure: active.settings.erasure.is_some().then(|| self.0.erasure.borrow().status()),
        })
    }

    /// Current problems. None of them affects readiness.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let mut messages = self.0.troubles.lock().clone();
        if let Some(active) = self.active()
            && let Some(policy) = &active.settings.erasure
            && let Some(message) = self.0.erasure.borrow().overdue(policy, now_ms())
        {
            messages.insert(reason::ERASURE_OVERDUE, message);
        }
        if let Some(catalog) = self.catalog() {
            if let Some(name) = catalog.damaged().last() {
                let message = format!(
                    "Snapshot file {name} does not match its checksum. Agents use another snapshot, and a new one \
                     replaces it. Check the storage for faults."
                );
                messages.insert(reason::SNAPSHOT_DAMAGED, message);
            }
            if let Some(active) = self.active()
                && let Some(name) = catalog.archived_file(&active.settings.class)
            {
                let message = format!(
                    "Snapshot file {name} is in an archive storage class. No pod can start from the snapshots that \
                     include it, and new ones replace them. Exclude the engine's objects from the bucket's lifecycle \
                     rule, and restore the archived ones if you need that history."
                );
                messages.insert(reason::SNAPSHOT_ARCHIVED, message);
            }
            if let Some(manifest) = catalog.snapshots.iter().rfind(|manifest| catalog.is_rejected(manifest)) {
                let SnapshotId { class, position, .. } = &manifest.id;
                let why = &catalog.rejected[&manifest.name()];
                let message = format!(
                    "The snapshot of class {class} at position {position} failed its check: {why}. The log is not \
                     trimmed behind it. Check the rules with compact, or the application's export and import."
                );
                messages.insert(reason::SNAPSHOT_REJECTED, message);
            }
            if let Some(why) = &catalog.unsupported {
                messages.insert(reason::SNAPSHOT_FAILED, format!("Cannot use a snapshot: {why}."));
            }
        }
        messages.into_iter().map(|(reason, message)| Trouble { reason: reason.into(), message }).collect()
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Some(status) = self.status() else { return };
        let attempts = Family::<[(&str, &str); 1], Counter>::default();
        attempts.get_or_create(&[("result", "saved")]).inc_by(status.saved);
        attempts.get_or_create(&[("result", "failed")]).inc_by(status.failed);
        registry.register("decree_snapshots", "Snapshots that this agent has tried to take", attempts);
        let Some(SnapshotReport { position, bytes, time, .. }) = status.newest else { return };
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        for (name, help, value) in [
            ("decree_snapshot_position", "Position of the class's newest snapshot", signed(position.0)),
            ("decree_snapshot_size_bytes", "Compressed size of the class's newest snapshot", signed(bytes)),
            (
                "decree_snapshot_age_seconds",
                "Age of the class's newest snapshot",
                (now_ms() - time).max(0) / 1000,
            ),
        ] {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
}
