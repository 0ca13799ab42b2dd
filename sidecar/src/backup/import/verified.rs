//! The frames that this agent has verified and appended, so that it need not hash them again when it reads them back.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::backup::error::{Error, blocking};
use crate::backup::format::frame::{Chain, Frame};

/// An upload is never further ahead than this. Usually, only the frame that is being appended is held.
pub(super) const MAX_FRAMES: usize = 4;

#[derive(Debug, Default)]
pub(super) struct VerifiedFrames(Mutex<VecDeque<Frame>>);

impl VerifiedFrames {
    pub(super) fn push(&self, frame: Frame) {
        let mut frames = self.0.lock();
        if frames.len() == MAX_FRAMES {
            frames.pop_front();
        }
        frames.push_back(frame);
    }

    /// Returns `record` as a frame if it continues `chain`. Hashes it unless it equals a verified frame.
    pub(super) async fn check(&self, mut chain: Chain, record: Bytes) -> Result<Option<Frame>, Error> {
        match self.take(chain, &record) {
            Some(frame) => Ok(Some(frame)),
            None => blocking(move || Ok(chain.accept(&record))).await,
        }
    }

    /// Also forgets the frames before the one that it returns.
    fn take(&self, chain: Chain, record: &Bytes) -> Option<Frame> {
        let mut frames = self.0.lock();
        let index = frames.iter().position(|frame| frame.before == chain && frame.bytes == record)?;
        frames.drain(..=index).next_back()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::format::frame::Kind;

    #[tokio::test]
    async fn a_verified_frame_counts_only_unchanged_and_in_its_place() {
        let mut bytes = Chain::new().seal(Kind::Data, b"data");
        let frame = Chain::new().accept(&bytes.clone().into()).unwrap();
        let verified = VerifiedFrames::default();
        verified.push(frame.clone());
        bytes[6] ^= 1;
        assert!(verified.check(frame.before, bytes.into()).await.unwrap().is_none());
        assert!(verified.check(frame.after, frame.bytes.clone()).await.unwrap().is_none());
        assert!(verified.take(frame.before, &frame.bytes).is_some());
        assert!(verified.check(frame.before, frame.bytes).await.unwrap().is_some());
    }
}
