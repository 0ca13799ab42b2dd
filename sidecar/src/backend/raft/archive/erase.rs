//! Removes the entries before an erasure from the archive. Its oldest segment can begin long before the log's start.

use super::restore::decode_record;
use super::retained::LogSegment;
use super::upload::Uploader;
use crate::backend::raft::storage::prefix::{Checkpoint, Prefix};
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::part::{Part, PartReader, PartWriter};
use crate::snapshot::staging::Staging;
use crate::snapshot::store::{self, Store};

impl Uploader<'_> {
    /// The head must start at `index` or later, and retention must not need an earlier entry.
    pub(super) async fn erase_before(&self, index: u64) -> Result<(), Error> {
        let (mut head, version) = self.claim().await?;
        let earlier: Vec<_> = head.all_segments().filter(|segment| segment.first < index).cloned().collect();
        let Some(newest) = head.last().filter(|_| !earlier.is_empty()) else { return Ok(()) };
        let start = head.checkpoint().next;
        if start < index {
            return Err(Error::failed("the archive starts before the erasure"));
        }
        // A read of the retained entries needs a checkpoint, so the last one before the cut moves there.
        let last_before =
            head.retained.checkpoints.iter().rfind(|checkpoint| checkpoint.next <= index).cloned();
        let is_retained = last_before.is_some() && index < start;
        let mut checkpoint = last_before.unwrap_or(Checkpoint { next: index, ..Checkpoint::default() });
        let mut rest = None;
        for segment in &earlier {
            if segment.last.index < checkpoint.next {
                continue;
            }
            let staging = self.staging.create()?;
            store::fetch(self.s3, &segment.part, &staging).await?;
            let staged = staging.clone();
            let source = segment.part.clone();
            // It is named after the head's last entry, so that no deposed leader deletes it.
            let name = self.segment_name(newest);
            let part;
            (part, checkpoint) = blocking(move || cut(&staged, &source, name, checkpoint, index)).await?;
            if segment.last.index >= index {
                self.s3.upload(&part.name, &staging.path(&part.name)).await?;
                rest = Some(LogSegment { part, first: index, last: segment.last });
            }
        }
        for segments in [&mut head.retained.segments, &mut head.segments] {
            segments.retain(|segment| segment.last.index >= index);
            if let Some(first) = segments.first_mut()
                && let Some(rest) = rest.take()
            {
                *first = rest;
            }
        }
        head.retained.checkpoints.retain(|checkpoint| checkpoint.next > index);
        if is_retained {
            head.retained.checkpoints.insert(0, checkpoint);
        }
        self.replace_head(&head, version).await?;
        for segment in earlier {
            self.s3.delete(&segment.part.name).await?;
        }
        Ok(())
    }
}

/// Copies a staged segment's entries from `index` on, and moves the checkpoint past the others.
fn cut(
    staging: &Staging,
    segment: &Part,
    name: String,
    Checkpoint { mut next, topics }: Checkpoint,
    index: u64,
) -> Result<(Part, Checkpoint), Error> {
    let mut prefix = Prefix { topics, settings: None };
    let mut reader = PartReader::open(staging, segment)?;
    let mut out = PartWriter::create(staging, name)?;
    while let Some(record) = reader.record()? {
        let entry = decode_record(&record)?;
        if entry.log_id.index() >= index {
            out.record(&[&record])?;
        } else if entry.log_id.index() == next {
            prefix.absorb(&entry);
            next += 1;
        }
    }
    Ok((out.finish()?, Checkpoint { next, topics: prefix.topics }))
}
