//! A fake instance detector for tests.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::{Error, InstanceDetector, InstanceId};

/// A [`InstanceDetector`] controlled by a test.
#[derive(Debug)]
pub struct ScriptedDetector(Mutex<Option<InstanceId>>);

impl ScriptedDetector {
    /// An application whose listening socket has this inode.
    pub fn new(inode: u32) -> Self {
        Self(Mutex::new(Some(instance_id(inode))))
    }

    /// Simulates a restart with a new listening socket.
    pub fn restart(&self, inode: u32) {
        self.set(Some(instance_id(inode)));
    }

    /// Simulates an application that has stopped listening.
    pub fn stop(&self) {
        self.set(None);
    }

    fn set(&self, instance: Option<InstanceId>) {
        *self.0.lock() = instance;
    }
}

fn instance_id(inode: u32) -> InstanceId {
    InstanceId { boot: BOOT.to_owned(), listeners: BTreeSet::from([inode]) }
}

const BOOT: &str = "boot";

impl InstanceDetector for ScriptedDetector {
    fn current(&self) -> Result<Option<InstanceId>, Error> {
        Ok(self.0.lock().clone())
    }

    fn boot(&self) -> Result<String, Error> {
        Ok(BOOT.to_owned())
    }
}
