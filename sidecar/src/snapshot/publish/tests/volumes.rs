//! Tests of storing, copying and pruning a volume's snapshots while stores fail.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use super::*;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::local::LocalStore;
use crate::snapshot::part::Part;
use crate::snapshot::preparation::LARGE_BYTES;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::{Files, Listing, Store};
use crate::snapshot::volume::Volume;
use crate::snapshot::volume::fixture::{noise, overwrite};

mod bucket;

const STATE_BYTES: usize = 400_000;

/// Refuses every change after a number of them, as if its client had been killed.
#[derive(Debug)]
struct Bucket {
    store: LocalStore,
    changes: AtomicUsize,
    downloaded: AtomicUsize,
    manifest_reads: AtomicUsize,
    /// The files in an archive storage class.
    archived: Mutex<BTreeSet<String>>,
}

impl Bucket {
    fn change(&self) -> Result<&LocalStore, Error> {
        let left = self.changes.load(Ordering::SeqCst).checked_sub(1);
        self.changes.store(left.ok_or_else(|| Error::failed("killed"))?, Ordering::SeqCst);
        Ok(&self.store)
    }
}

#[async_trait]
impl Files for Bucket {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        self.probe(&part.name).await?;
        self.downloaded.fetch_add(part.bytes as usize, Ordering::SeqCst);
        Ok(fs::write(to, self.store.read(&part.name).await?)?)
    }
}

#[async_trait]
impl Store for Bucket {
    async fn list(&self) -> Result<Listing, Error> {
        self.store.list().await
    }

    async fn read(&self, name: &str) -> Result<Bytes, Error> {
        self.probe(name).await?;
        self.manifest_reads.fetch_add(name.ends_with(".manifest").into(), Ordering::SeqCst);
        self.store.read(name).await
    }

    async fn probe(&self, name: &str) -> Result<(), Error> {
        if self.archived.lock().contains(name) { Err(Error::Archived(name.into())) } else { Ok(()) }
    }

    async fn write(&self, name: &str, content: Bytes) -> Result<(), Error> {
        self.change()?.write(name, content).await
    }

    async fn upload(&self, name: &str, from: &Path) -> Result<(), Error> {
        self.change()?.upload(name, from).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.change()?.delete(name).await
    }
}

/// The application's file at a position.
fn state(position: u64) -> Vec<u8> {
    let mut content = noise(0, STATE_BYTES);
    for command in 1..=position as usize {
        content[command * 4096] ^= 1;
    }
    content
}

struct Class {
    agent: Agent,
    bucket: Arc<Bucket>,
    volume: TempDir,
}

impl Class {
    /// Keeps two snapshots, and retains the first.
    async fn new() -> Self {
        let mut agent = Agent::with_snapshots(&[]).await;
        let store = LocalStore::new(agent.folder.path(), StagingArea::new(agent.folder.path(), None));
        let bucket = Arc::new(Bucket {
            store,
            changes: usize::MAX.into(),
            downloaded: 0.into(),
            manifest_reads: 0.into(),
            archived: Mutex::default(),
        });
        agent.snapshots = join(&agent, Snapshots::in_bucket(bucket.clone()), agent.folder.path(), None);
        Self { agent, bucket, volume: TempDir::new().unwrap() }
    }

    async fn try_save(&self, position: u64, origin_of: Option<Position>) -> Result<Manifest, Error> {
        let snapshots = &self.agent.snapshots;
        fs::write(self.volume.path().join("data"), state(position)).unwrap();
        let frozen =
            snapshots.kept()?.capture(self.volume.path(), &Ignored::default(), None, |_| false).await?;
        let log = self.agent.log.incarnation().await.unwrap();
        let capture = Capture {
            revisions: None,
            id: SnapshotId { origin_of, ..SnapshotId::new("a".into(), log, Position(position)) },
            vote: Vote(String::new()),
            skips: Default::default(),
            staging: snapshots.staging()?.create()?,
            state: CapturedState::frozen(frozen.unwrap(), None),
            export: Box::new(Replica::default()),
        };
        assert_eq!(Box::pin(snapshots.publish(Arc::new(capture), None)).await?, Published::Stored);
        Ok(snapshots.catalog().unwrap().snapshots.last().unwrap().clone())
    }

    async fn save(&self, position: u64) -> Manifest {
        self.try_save(position, None).await.unwrap()
    }
}

/// Makes `snapshots` another agent of the same class.
fn join(agent: &Agent, snapshots: Snapshots, state: &Path, limit: Option<u64>) -> Snapshots {
    snapshots.locate(state, limit);
    snapshots.attach(Arc::new(agent.log.clone()));
    snapshots.configure(agent.snapshots.settings());
    snapshots
}

/// Restores every listed snapshot into an empty volume, and returns their positions, newest first.
async fn restore_all(snapshots: &Snapshots) -> Vec<u64> {
    let mut positions = Vec::new();
    for snapshot in snapshots.candidates().await.unwrap() {
        let root = TempDir::new().unwrap();
        let volume = Arc::new(Volume::claim(root.path(), "a", "pod").unwrap());
        snapshots.restore_volume(&snapshot, volume).await.unwrap();
        let position = snapshot.manifest.id.position.0;
        assert!(fs::read(root.path().join("data")).unwrap() == state(position), "{position}");
        positions.push(position);
    }
    positions
}

fn largest_part(manifest: &Manifest) -> &Part {
    manifest.parts().max_by_key(|part| part.bytes).unwrap()
}

#[tokio::test]
async fn snapshots_alternate_between_two_chains_and_a_member_copies_only_what_it_lacks() {
    let class = Class::new().await;
    let folder = TempDir::new().unwrap();
    let member = join(&class.agent, Snapshots::default(), folder.path(), None);
    let mut previous: Option<Manifest> = None;
    for position in 1..=6 {
        let manifest = class.save(position).await;
        assert!(previous.is_none_or(|previous| !manifest.shares_a_part_with(&previous)));
        member.import(&manifest, &*class.bucket).await.unwrap();
        let downloaded = class.bucket.downloaded.swap(0, Ordering::SeqCst);
        assert_eq!(downloaded < STATE_BYTES / 20, position > 2, "{downloaded} bytes at {position}");
        previous = Some(manifest);
    }
    assert_eq!(restore_all(&member).await, [6, 5, 1]);
}

#[tokio::test]
async fn an_origin_builds_on_its_source_and_the_next_snapshot_on_neither() {
    let class = Class::new().await;
    let first = class.save(1).await;
    let source = class.save(2).await;
    let origin = class.try_save(2, Some(Position(3))).await.unwrap();
    assert!(origin != source && largest_part(&origin) == largest_part(&source));
    assert_eq!(largest_part(&class.save(4).await), largest_part(&first));
    assert_eq!(restore_all(&class.agent.snapshots).await, [4, 2, 2, 1]);
}

#[tokio::test]
async fn a_kill_at_any_step_of_an_upload_or_a_prune_loses_nothing_and_leaks_nothing() {
    let class = Class::new().await;
    for position in 1..=3 {
        class.save(position).await;
    }
    for changes in 0.. {
        let position = 4 + 2 * changes as u64;
        class.bucket.changes.store(changes, Ordering::SeqCst);
        let result = class.try_save(position, None).await;
        class.bucket.changes.store(usize::MAX, Ordering::SeqCst);
        let restored = restore_all(&class.agent.snapshots).await;
        assert!(restored.len() >= 3 && restored.contains(&(position - 1)), "{restored:?}");

        class.save(position + 1).await;
        let catalog = class.agent.snapshots.catalog().unwrap();
        let reachable = crate::snapshot::catalog::tests::catalog(&catalog.snapshots);
        assert!(catalog.files.keys().eq(reachable.files.keys()));
        if result.is_ok() {
            assert!(changes > 8, "the upload and the prune took {changes} steps");
            break;
        }
    }
}

#[tokio::test]
async fn a_damaged_old_pack_is_found_and_replaced_while_the_other_chain_restores() {
    let class = Class::new().await;
    let snapshots = &class.agent.snapshots;
    for position in 1..=3 {
        class.save(position).await;
    }
    let newest = class.save(4).await;
    overwrite(&class.agent.folder.path().join("snapshots").join(&largest_part(&newest).name), 99, b"damage");
    let mut last = None;
    for _ in 0..4 {
        snapshots.verify_next_pack(&mut last).await.unwrap();
    }
    assert_eq!(snapshots.troubles()[0].reason, "SnapshotDamaged");
    assert_eq!(*snapshots.0.wanted.lock(), Some(Position(5)));
    assert_eq!(restore_all(snapshots).await, [3, 1]);

    class.save(5).await;
    assert_eq!(restore_all(snapshots).await, [5, 3, 1]);
    assert!(snapshots.troubles().is_empty());
}

#[tokio::test]
async fn a_member_replaces_a_damaged_pack_of_a_large_state_before_an_origin_relies_on_it() {
    let class = Class::new().await;
    let folder = TempDir::new().unwrap();
    let member = join(&class.agent, Snapshots::default(), folder.path(), None);
    let first = class.save(1).await;
    member.import(&first, &*class.bucket).await.unwrap();
    overwrite(&folder.path().join("snapshots").join(&largest_part(&first).name), 99, b"damage");
    class.save(2).await;
    let mut third = class.save(3).await;
    let AppState::Blocks(blocks) = &mut third.state else { unreachable!() };
    blocks.length = LARGE_BYTES;
    member.import(&third, &*class.bucket).await.unwrap();
    assert_eq!(restore_all(&member).await, [3, 1]);
}

#[tokio::test]
async fn a_prune_spares_the_old_packs_of_an_unfinished_copy() {
    let class = Class::new().await;
    class.save(1).await;
    class.save(2).await;
    let third = class.save(3).await;
    let fourth = class.save(4).await;
    let folder = TempDir::new().unwrap();
    let member = join(&class.agent, Snapshots::default(), folder.path(), None);
    let pack = &largest_part(&fourth).name;
    member.store().unwrap().write(pack, class.bucket.read(pack).await.unwrap()).await.unwrap();
    for upload in [Some(member.protect(&fourth)), None] {
        member.import(&third, &*class.bucket).await.unwrap();
        assert_eq!(member.catalog().unwrap().has(pack), upload.is_some());
    }
}

#[tokio::test]
async fn a_member_with_a_full_disk_keeps_its_snapshot_and_stores_no_part_of_the_next() {
    let class = Class::new().await;
    let folder = TempDir::new().unwrap();
    let member = join(&class.agent, Snapshots::default(), folder.path(), Some(2 << 20));
    member.import(&class.save(1).await, &*class.bucket).await.unwrap();
    let files = member.catalog().unwrap().files.clone();
    fs::write(folder.path().join("log"), noise(1, 1_300_000)).unwrap();
    let second = class.save(2).await;
    let error = member.import(&second, &*class.bucket).await.unwrap_err();
    assert!(error.to_string().contains("has no space"), "{error}");
    assert_eq!(restore_all(&member).await, [1]);
    assert_eq!(member.catalog().unwrap().files, files);

    fs::remove_file(folder.path().join("log")).unwrap();
    member.import(&second, &*class.bucket).await.unwrap();
    assert_eq!(restore_all(&member).await, [2, 1]);
}
