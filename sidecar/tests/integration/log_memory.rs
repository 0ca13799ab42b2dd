//! Runs the log conformance suite against the in-memory log.

use std::sync::Arc;

use async_trait::async_trait;
use decree_sidecar::log::Log;
use decree_sidecar::log::conformance::{self, Factory};
use decree_sidecar::log::memory::MemoryLog;
use decree_wire::position::Position;
use decree_wire::record::Record;
use parking_lot::Mutex;

/// Keeps the latest log as its concrete type, which the trait object hides.
#[derive(Debug, Default)]
struct Memory(Mutex<MemoryLog>);

#[async_trait]
impl Factory for Memory {
    async fn create(&self) -> Arc<dyn Log> {
        let log = MemoryLog::new();
        *self.0.lock() = log.clone();
        Arc::new(log)
    }

    async fn recreate(&self, log: Arc<dyn Log>) -> Arc<dyn Log> {
        self.0.lock().recreate();
        log
    }

    async fn plain(&self, _: &Arc<dyn Log>, record: Record) -> Position {
        self.0.lock().append_record(record, 0)
    }
}

#[tokio::test]
async fn the_memory_log_passes_the_conformance_suite() {
    conformance::all(&Memory::default()).await;
}
