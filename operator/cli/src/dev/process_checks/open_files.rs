//! Reads from `/proc` what the processes of a copy have open. A process that exits meanwhile is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use decree_sidecar::app::instance::listener;
use procfs::process::{FDPermissions, FDTarget, Process, all_processes};

use crate::dev::agent::Agent;

const MAX_LIST_BYTES: u64 = 64 << 10;

/// A running copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) port: u16,
    /// The process group of the application.
    pub(super) group: u32,
    /// See [`Agent::database_list`].
    pub(super) database_list: PathBuf,
}

impl Target {
    pub(super) fn of(agent: &Agent) -> Option<Self> {
        let group = agent.application_pid.get()?;
        Some(Self {
            name: agent.name.clone(),
            port: agent.application.port(),
            group,
            database_list: agent.database_list(),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct OpenFiles {
    pub(super) target: Target,
    /// The files that are open for both reading and writing, as a database's are and a log file is not.
    pub(super) data_files: BTreeSet<PathBuf>,
    /// The files that are open only for writing.
    pub(super) outputs: BTreeSet<PathBuf>,
    /// The databases that the hook has listed. They may be open only during a request.
    pub(super) databases: BTreeSet<PathBuf>,
    /// The inodes of all sockets.
    pub(super) sockets: BTreeSet<u64>,
    /// The inodes of those that listen on the copy's port.
    pub(super) listeners: BTreeSet<u64>,
    /// The processes that hold one of the listeners.
    pub(super) servers: BTreeSet<i32>,
}

impl OpenFiles {
    pub(super) fn of_copies(targets: Vec<Target>) -> Vec<Self> {
        let groups = process_groups();
        let of_copy = |target: Target| {
            let listeners = listener::inodes(target.port).into_iter().flatten().map(u64::from).collect();
            let members = groups.get(&target.group).map_or(&[][..], Vec::as_slice);
            let databases = read_list(&target.database_list).unwrap_or_default();
            let mut opened = Self { target, listeners, databases, ..Self::default() };
            opened.add(members);
            opened
        };
        targets.into_iter().map(of_copy).collect()
    }

    fn add(&mut self, processes: &[i32]) {
        for process in processes.iter().filter_map(|pid| Process::new(*pid).ok()) {
            for file in process.fd().into_iter().flatten().flatten() {
                let is_data = file.mode().contains(FDPermissions::READ | FDPermissions::WRITE);
                let is_written = file.mode().contains(FDPermissions::WRITE);
                match file.target {
                    FDTarget::Path(path) if is_data => {
                        self.data_files.insert(path);
                    }
                    FDTarget::Path(path) if is_written => {
                        self.outputs.insert(path);
                    }
                    FDTarget::Socket(inode) => {
                        self.sockets.insert(inode);
                        if self.listeners.contains(&inode) {
                            self.servers.insert(process.pid);
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}

fn read_list(list: &Path) -> Option<BTreeSet<PathBuf>> {
    let mut bytes = Vec::new();
    File::open(list).ok()?.take(MAX_LIST_BYTES).read_to_end(&mut bytes).ok()?;
    let paths = bytes.split(|byte| *byte == 0).map(|path| Path::new(OsStr::from_bytes(path)));
    Some(paths.filter_map(|path| path.canonicalize().ok()).collect())
}

/// The files that other process groups have open for writing.
pub(super) fn written_by(groups: &[u32]) -> BTreeSet<PathBuf> {
    let mut opened = OpenFiles::default();
    if !groups.is_empty() {
        for (_, members) in process_groups().iter().filter(|(group, _)| groups.contains(group)) {
            opened.add(members);
        }
    }
    &opened.data_files | &opened.outputs
}

/// The members of each process group on this machine.
fn process_groups() -> BTreeMap<u32, Vec<i32>> {
    let mut groups: BTreeMap<u32, Vec<i32>> = BTreeMap::new();
    let processes = all_processes().into_iter().flatten().flatten();
    for stat in processes.filter_map(|process| process.stat().ok()) {
        groups.entry(stat.pgrp.cast_unsigned()).or_default().push(stat.pid);
    }
    groups
}
