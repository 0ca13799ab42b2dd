//! The budget for bodies above the default size limit, which wait for space instead of being refused.
//!
//! A body counts only with what has arrived, so a slow sender holds no space that it does not use. Half-read bodies could
//! then fill the budget, and none would finish. So a body is read further only while all the rest of it would fit, as in
//! the banker's algorithm. The body that was read last can therefore always finish, and then frees at least what it took.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout};

use super::source::{Source, request_budget_exceeded};
use crate::server::problem::Problem;
use crate::util::byte_pool::{BytePool, Share};

/// The budget, unless two of the largest bodies need more.
const MIN_BUDGET: usize = 12 << 20;
/// How long one body may wait for space in total.
pub(super) const SPACE_TIMEOUT: Duration = Duration::from_secs(30);
/// A body is collected in segments, so that no memory is allocated for the part that has not arrived.
const SEGMENT_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct LargeBodies(BytePool);

impl LargeBodies {
    /// Reads the rest of a body that began with `start`, and waits up to `patience` for space.
    pub(super) async fn read(
        &self,
        mut source: Source,
        start: Bytes,
        mut patience: Duration,
    ) -> Result<(Bytes, Share), Problem> {
        let budget = budget(source.limit.bytes);
        let length = source.announced.unwrap_or(source.limit.bytes);
        let mut share = self.0.share();
        let mut segments = Vec::new();
        let mut next = if start.is_empty() { source.next().await? } else { Some(start) };
        while let Some(data) = next {
            let max_used = budget - length.saturating_sub(share.bytes());
            if !share.try_grow(data.len(), max_used) {
                let started = Instant::now();
                timeout(patience, share.grow(data.len(), max_used))
                    .await
                    .map_err(|_| request_budget_exceeded())?;
                patience = patience.saturating_sub(started.elapsed());
                source.postpone(started.elapsed());
            }
            append(&mut segments, data);
            next = source.next().await?;
        }
        Ok((segments.concat().into(), share))
    }

    /// Counts a body that is already in memory, unless the budget is exhausted. It may exceed what is left.
    pub(super) fn reserve(&self, bytes: usize, limit: usize) -> Result<Share, Problem> {
        let mut share = self.0.share();
        if share.try_grow(bytes, budget(limit) - 1) { Ok(share) } else { Err(request_budget_exceeded()) }
    }
}

fn budget(limit: usize) -> usize {
    limit.saturating_mul(2).max(MIN_BUDGET)
}

fn append(segments: &mut Vec<Vec<u8>>, data: Bytes) {
    let mut rest = &data[..];
    while !rest.is_empty() {
        match segments.last_mut() {
            Some(last) if last.len() < SEGMENT_BYTES => {
                let (fitting, beyond) = rest.split_at(rest.len().min(SEGMENT_BYTES - last.len()));
                last.extend_from_slice(fitting);
                rest = beyond;
            }
            _ => segments.push(Vec::with_capacity(SEGMENT_BYTES)),
        }
    }
}
