//! SHA-256 for bulk data.
//!
//! On a CPU without SHA instructions, hashing takes longer than compressing and writing together. `ring` is over twice as
//! fast there as `sha2`, and a thread lets the caller do its other work meanwhile.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{Builder, JoinHandle};

use bytes::Bytes;
use ring::digest::{Context, SHA256};

/// Input up to this size is not worth a thread. That includes every file in a simulation.
pub(super) const INLINE_BYTES: usize = 2 << 20;

/// Hashes a sequence of chunks. It holds only one, and blocks the caller until it can take the next.
pub(crate) enum Hasher {
    Inline { context: Box<Context>, bytes: usize },
    Threaded { chunks: SyncSender<Bytes>, thread: JoinHandle<Box<Context>> },
}

impl Hasher {
    pub(crate) fn new() -> Self {
        Self::Inline { context: Box::new(Context::new(&SHA256)), bytes: 0 }
    }

    pub(crate) fn update(&mut self, chunk: Bytes) -> io::Result<()> {
        match self {
            Self::Inline { context, bytes } => {
                context.update(&chunk);
                *bytes += chunk.len();
                if *bytes > INLINE_BYTES {
                    *self = Self::spawn(context.clone())?;
                }
                Ok(())
            }
            Self::Threaded { chunks, .. } => chunks.send(chunk).map_err(|_| stopped()),
        }
    }

    /// The hash in hexadecimal.
    pub(crate) fn finish(self) -> io::Result<String> {
        let context = match self {
            Self::Inline { context, .. } => context,
            Self::Threaded { chunks, thread } => {
                drop(chunks);
                thread.join().map_err(|_| stopped())?
            }
        };
        Ok(hex::encode(context.finish()))
    }

    /// The thread ends when the hasher is finished or dropped.
    fn spawn(mut context: Box<Context>) -> io::Result<Self> {
        let (chunks, queued) = sync_channel::<Bytes>(0);
        let thread = Builder::new().name("sha256".into()).spawn(move || {
            for chunk in queued {
                context.update(&chunk);
            }
            context
        })?;
        Ok(Self::Threaded { chunks, thread })
    }
}

fn stopped() -> io::Error {
    io::Error::other("the hashing thread has stopped")
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn the_hash_is_the_same_with_and_without_a_thread() {
        for length in [0, INLINE_BYTES, INLINE_BYTES + 1, 2 * INLINE_BYTES] {
            let content: Vec<u8> = (0..251).cycle().take(length).collect();
            let mut hasher = Hasher::new();
            for chunk in content.chunks(100_003) {
                hasher.update(Bytes::copy_from_slice(chunk)).unwrap();
            }
            assert_eq!(matches!(hasher, Hasher::Threaded { .. }), length > INLINE_BYTES);
            assert_eq!(hasher.finish().unwrap(), format!("{:x}", Sha256::digest(&content)));
        }
    }
}
