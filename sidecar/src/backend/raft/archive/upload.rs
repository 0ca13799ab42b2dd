//! The leader's writes to the archive: uploading entries, announcing a seal and consuming one.

use std::collections::BTreeSet;
use std::ops::Range;

use decree_wire::ancestor;
use decree_wire::group::{Genesis, LogId};
use decree_wire::position::Position;

use super::head::{BACKUP, HEAD, Head};
use super::retained::{LogSegment, Retained};
use crate::backend::raft::storage::log_store::{self, Store as LogStore};
use crate::backend::raft::types;
use crate::snapshot::checked_json;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{ARCHIVE_FOLDER, archive_part_name, take_mergeable};
use crate::snapshot::part::{self, PartWriter};
use crate::snapshot::s3::{S3Store, Version};
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::{self, Store};
use crate::util::now_ms;

const READ_BYTES: usize = 1 << 20;
/// A segment ends after this many uncompressed bytes.
const SEGMENT_BYTES: usize = 16 << 20;
/// Only segments below these sizes are merged into the next one.
const MERGE_BYTES: u64 = 1 << 20;
const MERGE_ENTRIES: u64 = 1 << 16;

/// One epoch's access to the archive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Uploader<'a> {
    pub(super) s3: &'a S3Store,
    pub(super) log: &'a LogStore,
    pub(super) staging: &'a StagingArea,
    pub(super) genesis: &'a Genesis,
    pub(super) cluster: &'a str,
    /// The position from which the retention period needs the log, if there is such a period.
    pub(super) retain_from: Option<Position>,
}

impl Uploader<'_> {
    /// Uploads the committed entries. With `seal`, the index of the log's open seal, also announces that.
    /// Returns whether [`Self::merge_retained`] is due.
    pub(super) async fn upload(&self, seal: Option<u64>) -> Result<bool, Error> {
        let (mut head, version) = self.claim().await?;
        let end = *self.log.committed().borrow();
        if head.next() > end || seal.is_some() && seal <= head.consumed {
            return Err(Error::failed("another leader has written to the archive"));
        }
        if let Some((last, prefix)) = self.log.purged_prefix() {
            head.advance(log_id(last), prefix);
        }
        let Genesis { base, ancestors, .. } = self.genesis;
        head.retain_from(self.retain_from.map(|from| ancestor::index(*base, ancestors, from)));
        // Merging reads the local log again, so it would lose the retained entries of a segment.
        let rewritable = if head.retained.is_empty() { 0 } else { head.checkpoint().next };
        let weight =
            |segment: &LogSegment| match segment.part.bytes < MERGE_BYTES && segment.first >= rewritable {
                true => segment.last.index + 1 - segment.first,
                false => u64::MAX,
            };
        let new = end.saturating_sub(head.next());
        take_mergeable(&mut head.segments, weight, new, MERGE_ENTRIES);
        let existing = head.segments.len();
        head.sealed = seal.is_some();
        let uploaded = async {
            while head.next() < end {
                head.segments.push(self.upload_segment(head.next()..end).await?);
            }
            checked_json::encode(&head)
        };
        let content = match uploaded.await {
            Ok(content) => content,
            Err(error) => return Err(self.discard(&head.segments[existing..], error).await),
        };
        // After an error, the head may still be written. The next successful upload cleans up if it is not.
        if !self.s3.write_if(HEAD, content.clone(), version).await? {
            return Err(self.discard(&head.segments[existing..], self.refused()).await);
        }
        if head.sealed {
            self.s3.write(BACKUP, content).await?;
        }
        self.delete_unreferenced(&head).await?;
        Ok(head.retained.mergeable().is_some())
    }

    /// Replaces small retained segments with one. The next upload deletes them.
    pub(super) async fn merge_retained(&self) -> Result<(), Error> {
        let (mut head, version) = self.claim().await?;
        let Some(range) = head.retained.mergeable() else { return Ok(()) };
        let Some(newest) = head.last() else { return Ok(()) };
        let staging = self.staging.create()?;
        let mut parts = Vec::new();
        for index in range.clone() {
            let LogSegment { part, last, .. } = head.retained.segments[index].clone();
            match store::fetch(self.s3, &part, &staging).await {
                Ok(()) => parts.push(part),
                Err(error @ (Error::Missing(_) | Error::Damaged(_))) => {
                    tracing::warn!(%error, "the history up to this segment of the log can no longer be exported");
                    head.retained.drop_before(last.index + 1);
                    return self.replace_head(&head, version).await;
                }
                Err(error) => return Err(error),
            }
        }
        // It is named after the head's last entry, so that no deposed leader deletes it.
        let name = self.segment_name(newest);
        let staged = staging.clone();
        let part = blocking(move || Ok(part::concatenate(&staged, &parts, name)?)).await?;
        self.s3.upload(&part.name, &staging.path(&part.name)).await?;
        let segments = &mut head.retained.segments;
        segments[range.start].part = part;
        segments[range.start].last = segments[range.end - 1].last;
        segments.drain(range.start + 1..range.end);
        self.replace_head(&head, version).await
    }

    pub(super) async fn replace_head(&self, head: &Head, version: Option<Version>) -> Result<(), Error> {
        match self.s3.write_if(HEAD, checked_json::encode(head)?, version).await? {
            true => Ok(()),
            false => Err(self.refused()),
        }
    }

    /// Deletes the segments of an upload that failed with `error`, and returns that error.
    async fn discard(&self, segments: &[LogSegment], error: Error) -> Error {
        let deleted = async {
            // A write that was retried after a lost response is refused although it took effect.
            let head = self.s3.read_versioned(HEAD).await?.map(|(content, _)| content).unwrap_or_default();
            let referenced =
                checked_json::decode::<Head>(HEAD, &head).map(|head| head.segments).unwrap_or_default();
            for segment in segments.iter().filter(|segment| !referenced.contains(segment)) {
                self.s3.delete(&segment.part.name).await?;
            }
            Ok::<_, Error>(())
        };
        if !segments.is_empty()
            && let Err(error) = deleted.await
        {
            tracing::info!(%error, "cannot delete the segments of a failed upload");
        }
        error
    }

    fn refused(&self) -> Error {
        Error::Failed(format!("{} refused the conditional write of {HEAD}", self.s3.url()))
    }

    /// Withdraws the seal at `index` from the archive. Only then may the group accept writes again.
    pub(super) async fn consume(&self, index: u64) -> Result<(), Error> {
        let (head, version) = self.claim().await?;
        let head = Head { sealed: false, consumed: head.consumed.max(Some(index)), ..head };
        self.replace_head(&head, version).await?;
        self.s3.delete(BACKUP).await
    }

    /// Reads the head and takes it over for this epoch. Fails if it belongs to a later epoch or another log.
    pub(super) async fn claim(&self) -> Result<(Head, Option<Version>), Error> {
        let empty = Head {
            genesis: self.genesis.clone(),
            cluster: self.cluster.to_owned(),
            time: now_ms(),
            start: None,
            segments: Vec::new(),
            retained: Retained::default(),
            sealed: false,
            consumed: None,
        };
        let Some((content, version)) = self.s3.read_versioned(HEAD).await? else { return Ok((empty, None)) };
        let found = match checked_json::decode::<Head>(HEAD, &content) {
            Err(Error::Damaged(_)) => return Ok((empty, Some(version))),
            found => found?,
        };
        let writer = &found.genesis.incarnation;
        if *writer != self.genesis.incarnation && !self.genesis.descends_from(writer) {
            return Err(Error::Failed(format!(
                "{} holds the log of incarnation {writer}, which this group does not continue; use another prefix, \
                 or delete its {ARCHIVE_FOLDER} folder if that log is no longer needed",
                self.s3.url()
            )));
        }
        let agrees = |last: &LogId| found.agrees_with(self.genesis, last.index);
        let continues = found.last().as_ref().is_none_or(agrees);
        let shares_start = found.start.as_ref().is_some_and(|(last, _)| agrees(last));
        let shared = found.segments.iter().take_while(|segment| agrees(&segment.last)).count();
        let Head { start, mut segments, retained, consumed, .. } = found;
        let head = if continues {
            Head { start, segments, retained, consumed, ..empty }
        } else if shares_start && !retained.is_empty() {
            // After a recovery that lost entries, the archive starts over, except for the retained history.
            segments.truncate(shared);
            Head { start, segments, retained, ..empty }
        } else {
            empty
        };
        Ok((head, Some(version)))
    }

    /// Uploads entries from the start of `range`, as many as fit in one segment.
    async fn upload_segment(&self, range: Range<u64>) -> Result<LogSegment, Error> {
        let staging = self.staging.create()?;
        let created = staging.clone();
        let mut out = blocking(move || Ok(PartWriter::create(&created, "segment".into())?)).await?;
        let mut next = range.start;
        let mut bytes = 0;
        let mut last = None;
        while next < range.end && bytes < SEGMENT_BYTES {
            let entries = self.log.read(next..range.end, READ_BYTES).await.map_err(Error::failed)?;
            if entries.first().is_none_or(|first| first.log_id.index() != next) {
                return Err(Error::failed("the log was purged during the upload"));
            }
            next += entries.len() as u64;
            last = entries.last().map(|entry| log_id(entry.log_id));
            (out, bytes) = blocking(move || {
                for entry in entries {
                    let encoded = log_store::encode_entry(&entry).map_err(Error::failed)?;
                    out.record(&[&entry.log_id.index().to_be_bytes(), &encoded])?;
                    bytes += encoded.len();
                }
                Ok((out, bytes))
            })
            .await?;
        }
        let last = last.ok_or_else(|| Error::failed("there is no entry to upload"))?;
        let mut part = blocking(move || Ok(out.finish()?)).await?;
        let staged = staging.path(&part.name);
        part.name = self.segment_name(last);
        self.s3.upload(&part.name, &staged).await?;
        Ok(LogSegment { part, first: range.start, last })
    }

    pub(super) fn segment_name(&self, last: LogId) -> String {
        let position = self.genesis.position(last.index);
        archive_part_name(
            ancestor::epoch_at(&self.genesis.incarnation, &self.genesis.ancestors, position),
            position,
        )
    }

    /// Deletes replaced segments. Those after the head's last entry may belong to a newer leader.
    async fn delete_unreferenced(&self, head: &Head) -> Result<(), Error> {
        let Some(last) = head.last() else { return Ok(()) };
        let newest = format!("{ARCHIVE_FOLDER}/{:020}", self.genesis.position(last.index).0);
        let referenced: BTreeSet<&String> = head.all_segments().map(|segment| &segment.part.name).collect();
        for (name, _) in self.s3.list().await?.range(format!("{ARCHIVE_FOLDER}/")..newest) {
            if !referenced.contains(name) {
                self.s3.delete(name).await?;
            }
        }
        Ok(())
    }
}

fn log_id(id: types::LogId) -> LogId {
    LogId { term: id.committed_leader_id().term, index: id.index() }
}
