//! Tracks inbound data on a peer connection. The first read proves that the peer accepted the client
//! certificate. The read count serves as a liveness signal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::oneshot;

use crate::util::observed_stream::{Observed, Observer};

/// Signals a stream's first non-empty read and counts all of them.
#[derive(Debug)]
pub(super) struct ReadTracker {
    first: Option<oneshot::Sender<()>>,
    reads: ReadCount,
}

/// Number of non-empty reads on a stream.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadCount(Arc<AtomicU64>);

impl ReadCount {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl ReadTracker {
    pub(super) fn wrap<S>(stream: S) -> (Observed<S, Self>, oneshot::Receiver<()>, ReadCount) {
        let (first, first_read) = oneshot::channel();
        let reads = ReadCount::default();
        (Observed::new(stream, Self { first: Some(first), reads: reads.clone() }), first_read, reads)
    }
}

impl Observer for ReadTracker {
    fn on_read(&mut self, bytes: usize) {
        if bytes > 0 {
            self.reads.0.fetch_add(1, Ordering::Relaxed);
            if let Some(first) = self.first.take() {
                // The receiver may have timed out.
                let _ = first.send(());
            }
        }
    }
}
