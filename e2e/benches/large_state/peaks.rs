//! Samples the most memory and disk space that any one sidecar uses, and applies any limits to new processes.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::util::usage;

use crate::engine::Engine;
use crate::figures::Figures;
use crate::limits::Limits;

const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
struct Peaks {
    memory_kib: u64,
    disk_bytes: u64,
}

pub(crate) fn during(
    engine: &Engine,
    limits: Option<&mut Limits>,
    figures: &mut Figures,
    work: impl FnOnce(&mut Figures) -> Result<()>,
) -> Result<()> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| sample_until(&stop, engine, limits));
        let result = stop_after(&stop, || work(figures));
        let peaks = join(sampler)??;
        figures.add("A sidecar's peak memory", format!("{} MiB", peaks.memory_kib >> 10));
        figures.add("A sidecar's peak disk use", format!("{} MiB", peaks.disk_bytes >> 20));
        result
    })
}

fn sample_until(stop: &AtomicBool, engine: &Engine, mut limits: Option<&mut Limits>) -> Result<Peaks> {
    let agents = engine.session.agents()?;
    let mut peaks = Peaks::default();
    while !stop.load(Ordering::Relaxed) {
        if let Some(limits) = &mut limits {
            limits.apply(engine)?;
        }
        for agent in &agents {
            let bytes = disk_bytes(&engine.directory(agent).join("state"), &mut BTreeSet::new());
            peaks.disk_bytes = peaks.disk_bytes.max(bytes);
        }
        // A sidecar may just have been replaced.
        for pid in engine.sidecars().unwrap_or_default() {
            peaks.memory_kib = peaks.memory_kib.max(usage::peak_resident_kib(pid).unwrap_or_default());
        }
        std::thread::sleep(INTERVAL);
    }
    Ok(peaks)
}

/// Counts hard links once, and skips files that are deleted meanwhile.
fn disk_bytes(directory: &Path, inodes: &mut BTreeSet<u64>) -> u64 {
    let Ok(entries) = directory.read_dir() else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            bytes += disk_bytes(&entry.path(), inodes);
        } else if inodes.insert(metadata.ino()) {
            bytes += metadata.blocks() * 512;
        }
    }
    bytes
}
