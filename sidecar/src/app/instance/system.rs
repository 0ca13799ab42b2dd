//! Identifies the application instance from kernel state.

use std::sync::OnceLock;

use super::{Error, InstanceDetector, InstanceId, boot_id, listener};

/// Observes the listeners on one port in the pod's network namespace.
#[derive(Debug)]
pub struct KernelDetector {
    port: u16,
    /// Cached, since it cannot change while the process runs.
    boot: OnceLock<String>,
    at_startup: Option<InstanceId>,
}

impl KernelDetector {
    /// Watches the application's port. Create it early, before the application has had time to start.
    pub fn new(port: u16) -> Self {
        let detector = Self { port, boot: OnceLock::new(), at_startup: None };
        Self {
            at_startup: detector.current().unwrap_or_else(|_| Some(InstanceId::unidentified())),
            ..detector
        }
    }

    fn boot(&self) -> Result<String, Error> {
        if let Some(boot) = self.boot.get() {
            return Ok(boot.clone());
        }
        let boot = boot_id::id()?;
        Ok(self.boot.get_or_init(|| boot).clone())
    }
}

impl InstanceDetector for KernelDetector {
    fn current(&self) -> Result<Option<InstanceId>, Error> {
        let listeners = listener::inodes(self.port)?;
        if listeners.is_empty() {
            return Ok(None);
        }
        Ok(Some(InstanceId { boot: self.boot()?, listeners }))
    }

    fn at_startup(&self) -> Option<InstanceId> {
        self.at_startup.clone()
    }

    fn boot(&self) -> Result<String, Error> {
        Self::boot(self)
    }
}
