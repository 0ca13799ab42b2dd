//! The agent's shard ID and its own updates, on the sidecar's disk.
//!
//! The file holds JSON lines: a header, then one line of changes per batch. An update is synced here before it
//! goes to Redis. Otherwise a restarted agent could be behind its own field in Redis, and its next increments
//! would be lost.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use decree_wire::crdt::{Fields, Shards};
use serde::{Deserialize, Serialize};

use crate::util::file_lock::FileLock;

const NAME: &str = "shard.jsonl";
const FORMAT: u32 = 1;
/// The file is compacted after this many bytes have been appended.
const COMPACT_AFTER: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    format: u32,
    shard: String,
}

/// The methods that return an I/O result block.
#[derive(Debug)]
pub(super) struct ShardFile {
    folder: PathBuf,
    header: Header,
    own: Shards,
    /// `None` after a failed write, which may have left a partial line.
    file: Option<File>,
    appended: usize,
    _lock: FileLock,
}

impl ShardFile {
    /// Opens the file, or creates it with a new shard ID.
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        let lock = FileLock::acquire(File::open(folder)?)
            .map_err(|error| io::Error::other(format!("cannot lock {}: {error}", folder.display())))?;
        let (header, own) = match fs::read(folder.join(NAME)) {
            Ok(bytes) => parse(&bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => (new_header(), Shards::default()),
            Err(error) => return Err(error),
        };
        Ok(Self { folder: folder.to_owned(), header, own, file: None, appended: 0, _lock: lock })
    }

    pub(super) fn shard(&self) -> &str {
        &self.header.shard
    }

    /// Every change that this disk has stored, or a range that covers it.
    pub(super) fn own(&self) -> &Shards {
        &self.own
    }

    /// Stores `changes` durably.
    pub(super) fn append(&mut self, changes: &Shards) -> io::Result<()> {
        if self.appended >= COMPACT_AFTER {
            self.file = None;
        }
        let mut file = match self.file.take() {
            Some(file) => file,
            None => self.compact()?,
        };
        let line = line(changes)?;
        file.write_all(&line)?;
        file.sync_data()?;
        self.own.merge(changes);
        self.appended += line.len();
        self.file = Some(file);
        Ok(())
    }

    /// Replaces the changes that the ranges in `known` cover with those ranges. The file shrinks at its next
    /// compaction. Unnumbered additions stay, because the next one counts on from them.
    pub(super) fn reclaim(&mut self, known: &Shards) {
        for (id, set) in known.sets() {
            let Some(own) = self.own.0.get_mut(id) else { continue };
            own.merge(&Fields(set.ranges().map(|(field, last)| (field.clone(), *last)).collect()));
            own.drop_reclaimed();
        }
    }

    /// Atomically replaces the file with one that has a single line of changes.
    fn compact(&mut self) -> io::Result<File> {
        let temporary = self.folder.join("shard.new");
        let mut file = File::create(&temporary)?;
        file.write_all(&[line(&self.header)?, line(&self.own)?].concat())?;
        file.sync_all()?;
        fs::rename(temporary, self.folder.join(NAME))?;
        // The parent too, because the folder may be new.
        self.folder.ancestors().take(2).try_for_each(|folder| File::open(folder)?.sync_all())?;
        self.appended = 0;
        Ok(file)
    }
}

fn new_header() -> Header {
    let (_, random) = uuid::Uuid::new_v4().as_u64_pair();
    Header { format: FORMAT, shard: format!("{random:016x}") }
}

fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

/// Ignores an unterminated last line, which was never acknowledged. After any other damage the shard's totals
/// are uncertain, so the agent keeps what it can read and continues under a new ID.
fn parse(bytes: &[u8]) -> io::Result<(Header, Shards)> {
    let mut lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let mut header: Option<Header> = lines.next().and_then(|line| serde_json::from_slice(line).ok());
    if let Some(Header { format, .. }) = header.as_ref().filter(|header| header.format != FORMAT) {
        return Err(io::Error::other(format!("{NAME} has format {format}, which needs a newer sidecar")));
    }
    let mut own = Shards::default();
    for line in lines {
        match serde_json::from_slice(line) {
            Ok(changes) => own.merge(&changes),
            Err(_) => header = None,
        }
    }
    let header = header.unwrap_or_else(|| {
        tracing::warn!(file = NAME, "the shard file is damaged; continuing with a new shard");
        new_header()
    });
    Ok((header, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(value: u64) -> Shards {
        serde_json::from_str(&format!(r#"{{"counter:n":{{"p":{value}}}}}"#)).unwrap()
    }

    fn reopened(content: &str) -> io::Result<(String, Shards)> {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(NAME), content).unwrap();
        ShardFile::open(folder.path()).map(|file| (file.shard().to_owned(), file.own().clone()))
    }

    const FORMAT_1: &str =
        "{\"format\":1,\"shard\":\"p\"}\n{\"counter:n\":{\"p\":1}}\n{\"counter:n\":{\"p\":2}}\n";

    #[test]
    fn the_id_and_the_updates_survive_reopening_and_compaction() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = ShardFile::open(folder.path()).unwrap();
        assert!(ShardFile::open(folder.path()).is_err(), "the folder is locked");
        for value in 1..=6 {
            file.appended += COMPACT_AFTER / 2;
            file.append(&count(value)).unwrap();
        }
        let shard = file.shard().to_owned();
        drop(file);
        assert!(fs::read_to_string(folder.path().join(NAME)).unwrap().lines().count() <= 4);
        let file = ShardFile::open(folder.path()).unwrap();
        assert_eq!((file.shard(), file.own()), (shard.as_str(), &count(6)));
    }

    #[test]
    fn compaction_replaces_reclaimed_changes_with_their_ranges() {
        let shards = |text: &str| serde_json::from_str::<Shards>(text).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let mut file = ShardFile::open(folder.path()).unwrap();
        file.append(&shards(r#"{"set:s":{"+p#1:a":1,"+p#2:b":1,"+p#3:c":1,"+p:d":1,"-q#1:e":1}}"#)).unwrap();
        file.reclaim(&shards(r#"{"set:s":{"+q#2:f":1,"~p#2":3,"~q#1":1},"set:t":{"~q#1":1}}"#));
        file.appended = COMPACT_AFTER;
        file.append(&Shards::default()).unwrap();
        drop(file);
        let expected = shards(r#"{"set:s":{"+p#1:a":1,"+p:d":1,"~p#2":3,"~q#1":1}}"#);
        assert_eq!(ShardFile::open(folder.path()).unwrap().own(), &expected);
    }

    #[test]
    fn a_torn_last_line_is_ignored() {
        assert_eq!(reopened(FORMAT_1).unwrap(), ("p".into(), count(2)));
        assert_eq!(reopened(&FORMAT_1[..FORMAT_1.len() - 4]).unwrap(), ("p".into(), count(1)));
    }

    #[test]
    fn a_damaged_line_starts_a_new_shard_and_a_newer_format_is_rejected() {
        let (shard, own) = reopened(&FORMAT_1.replace(":2}", ":?}")).unwrap();
        assert_eq!((shard.len(), own), (16, count(1)));
        assert!(reopened(&FORMAT_1.replace("format\":1", "format\":2")).is_err());
    }
}
