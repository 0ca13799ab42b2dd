//! Validates and repairs fjall's write-ahead journals before fjall opens them.
//!
//! On its own, fjall either treats the first invalid byte as the end of a journal or refuses to open it.
//!
//! Each batch is synced before the next one starts, so a power loss can tear only the last batch. That batch
//! was never acknowledged and is truncated. Invalid data anywhere else is corruption.
//!
//! An intact last batch may still not be durable: the writer may have crashed before the sync, or the sync
//! may have failed. After a failed sync, Linux keeps serving the data from the page cache and does not write
//! it again (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020). The last
//! batch is therefore rewritten before the member acknowledges it.
//!
//! ```text
//!   batch   1 · count u32 · number u64    item…    3 · XXH3 of the items u64 · "FJL\x03"     little endian
//!   item    2 · kind u8 · compression u8 · keyspace u64 · key u16 · value u32 · stored u32 · key · value as stored
//!           4 · keyspace u64
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, Read, Result, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::error::Error;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const MAGIC: [u8; 4] = *b"FJL\x03";
const ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// Truncates a torn final batch and makes the rest durable.
///
/// # Errors
/// Fails on any other corruption.
pub(super) fn repair(store: &Path) -> std::result::Result<(), Error> {
    let mut journals = journals(store).map_err(Error::io("open"))?;
    let newest = journals.pop();
    for (journal, newest) in
        journals.iter().map(|path| (path, false)).chain(newest.iter().map(|path| (path, true)))
    {
        let (last, damage) = inspect(journal).map_err(Error::io("open"))?;
        match damage {
            None => {}
            Some(Damage { at, inner: false }) if newest => {
                tracing::warn!(journal = %journal.display(), at, "truncating a torn write");
                truncate(journal, at).map_err(Error::io("open"))?;
            }
            Some(Damage { at, .. }) => {
                return Err(Error::damage(format!("{} is damaged at byte {at}", journal.display())));
            }
        }
        if newest {
            rewrite(journal, last).map_err(Error::io("open"))?;
        }
    }
    Ok(())
}

/// Lists the journal files, oldest first.
fn journals(store: &Path) -> Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for file in fs::read_dir(store)? {
        let path = file?.path();
        let number =
            path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse::<u64>().ok());
        journals.extend(number.map(|number| (number, path)));
    }
    journals.sort();
    Ok(journals.into_iter().map(|(_, path)| path).collect())
}

/// The location of invalid, nonzero data in a journal.
struct Damage {
    at: u64,
    /// Whether a valid batch follows, which rules out a torn write.
    inner: bool,
}

/// Returns the byte range of the last valid batch, and any damage after it.
fn inspect(journal: &Path) -> Result<(Range<u64>, Option<Damage>)> {
    let mut input = BufReader::new(File::open(journal)?);
    let mut last = 0..0;
    let mut at = 0;
    while let Some(length) = batch(&mut input) {
        last = at..at + length;
        at = last.end;
    }
    input.seek(SeekFrom::Start(at))?;
    let written = written(&mut input)?;
    if written == 0 {
        return Ok((last, None));
    }
    let mut rest = vec![0; usize::try_from(written).unwrap_or(usize::MAX)];
    input.seek(SeekFrom::Start(at))?;
    input.read_exact(&mut rest)?;
    let inner = (1..rest.len()).any(|from| rest[from] == START && batch(&mut &rest[from..]).is_some());
    Ok((last, Some(Damage { at, inner })))
}

/// Returns the number of bytes up to the last nonzero one. Journal files are preallocated with zeros.
fn written(input: &mut impl Read) -> Result<u64> {
    let mut read = 0;
    let mut written = 0;
    let mut chunk = ZEROS;
    loop {
        let count = input.read(&mut chunk)?;
        if count == 0 {
            return Ok(written);
        }
        // Up to 64 MiB is usually all zeros, so compare whole chunks for speed.
        if chunk[..count] != ZEROS[..count]
            && let Some(last) = chunk[..count].iter().rposition(|byte| *byte != 0)
        {
            written = read + last as u64 + 1;
        }
        read += count as u64;
    }
}

fn truncate(journal: &Path, at: u64) -> Result<()> {
    let file = OpenOptions::new().write(true).open(journal)?;
    file.set_len(at)?;
    file.sync_all()
}

fn rewrite(journal: &Path, last: Range<u64>) -> Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(journal)?;
    let mut bytes = vec![0; usize::try_from(last.end - last.start).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut bytes, last.start)?;
    file.write_all_at(&bytes, last.start)?;
    file.sync_all()
}

/// Reads one batch and returns its length, or `None` if it is incomplete or invalid.
fn batch(input: &mut impl Read) -> Option<u64> {
    let [tag] = take::<1>(input)?;
    let count = u32::from_le_bytes(take(input)?);
    let _ = take::<8>(input)?;
    if tag != START {
        return None;
    }
    let mut hash = Xxh3::new();
    let mut length = 13;
    for _ in 0..count {
        length += item(input, &mut hash)?;
    }
    let [tag] = take::<1>(input)?;
    let checksum = u64::from_le_bytes(take(input)?);
    let magic = take::<4>(input)?;
    (tag == END && magic == MAGIC && checksum == hash.digest()).then_some(length + 13)
}

fn item(input: &mut impl Read, hash: &mut Xxh3) -> Option<u64> {
    let [tag] = take::<1>(input)?;
    hash.update(&[tag]);
    match tag {
        CLEAR => {
            hash.update(&take::<8>(input)?);
            Some(9)
        }
        ITEM => {
            let head = take::<20>(input)?;
            hash.update(&head);
            let key = u64::from(u16::from_le_bytes([head[10], head[11]]));
            let stored = u64::from(u32::from_le_bytes([head[16], head[17], head[18], head[19]]));
            hashed(input, key + stored, hash)?;
            Some(21 + key + stored)
        }
        _ => None,
    }
}

/// Feeds `length` bytes to the hash. Returns `None` if the input ends first.
fn hashed(input: &mut impl Read, mut length: u64, hash: &mut Xxh3) -> Option<()> {
    let mut chunk = [0; 4 << 10];
    while length > 0 {
        let count = usize::try_from(length).unwrap_or(usize::MAX).min(chunk.len());
        input.read_exact(&mut chunk[..count]).ok()?;
        hash.update(&chunk[..count]);
        length -= count as u64;
    }
    Some(())
}

fn take<const N: usize>(input: &mut impl Read) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).ok().map(|()| bytes)
}
