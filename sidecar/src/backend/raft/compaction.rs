//! Purges the local member's log behind the snapshots. Without S3, it also copies them from the other members.
//!
//! Without S3, a member purges its log only behind snapshots that a majority of the voters holds. Purging normally
//! starts at the second snapshot of each class, so that the whole log remains as a fallback for the first. A nearly
//! full disk outweighs that fallback.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::RaftLog;
use super::archive::read::Archive;
use super::peers::Target;
use super::peers::client::PeerClient;
use super::types::MemberId;
use super::view::{MemberProgress, View};
use crate::log::Log;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::snapshot::Snapshots;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::copies::Copies;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::{Lineage, Manifest};
use crate::snapshot::settings::Settings;
use crate::snapshot::timeline::Timeline;

mod erasure;
pub(crate) mod peers;

use peers::{Inventory, Peer};

/// Interval between rounds while nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// First interval between rounds while waiting for a peer or the replica. It doubles up to the idle interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between rounds while a handover waits for the other members to copy its snapshot.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(25);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(RETRY_INTERVAL)
    .with_max_delay(IDLE_INTERVAL)
    .without_max_times();

/// What else still needs the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consumers {
    /// The local replica's next position, or how far a dedicated voter has read.
    pub(crate) replica: Position,
    /// Whether the group publishes to a decisions topic.
    pub(crate) publishes: bool,
    /// The snapshot that the local replica needs to take its class over.
    pub(crate) awaited: Option<SnapshotKey>,
    /// The first entry that a subscription still has to send. Purges rely on the snapshots' record of it instead.
    pub(crate) unsent_from: Option<Position>,
}

#[derive(Debug)]
pub(crate) struct Compaction {
    pub(crate) log: RaftLog,
    pub(crate) snapshots: Snapshots,
    pub(crate) client: PeerClient,
}

type Inventories = BTreeMap<MemberId, (Peer, Inventory)>;
/// The Raft indexes in the log archive, if retention relies on one.
type Archived = Option<Result<Range<u64>, Error>>;

impl Compaction {
    /// Runs until dropped.
    pub(crate) async fn run(&self, consumers: impl Fn() -> Consumers) {
        let mut saved = self.snapshots.saved();
        let mut membership = self.log.node.raft.server_metrics();
        let mut backoff = BACKOFF.build();
        let mut full_since = None;
        loop {
            self.snapshots.enabled().await;
            let mut is_leader_full = false;
            let settled = Box::pin(self.round(consumers(), &mut is_leader_full)).await;
            // A leader that is a dedicated voter cannot take the snapshots that it needs.
            let is_full = is_leader_full || self.log.node.room.for_proposals().is_err();
            full_since = if is_full { self.renew_snapshots(full_since, consumers()) } else { None };
            sleep(if self.snapshots.awaits_copies() { HANDOVER_INTERVAL } else { RETRY_INTERVAL }).await;
            let retry_delay = backoff.next().unwrap_or(IDLE_INTERVAL);
            let delay = if settled { IDLE_INTERVAL } else { retry_delay };
            tokio::select! {
                () = sleep(delay) => {}
                _ = saved.changed() => backoff = BACKOFF.build(),
                _ = membership.changed() => backoff = BACKOFF.build(),
                () = self.log.node.holders.promotion_refused() => backoff = BACKOFF.build(),
            }
        }
    }

    /// Replaces each kept snapshot while a disk is full: once, and again as a backlog of events is sent. The log reaches
    /// back to the oldest of them, and no command can arrive to make another one due. Returns the position since which
    /// the disk has been full.
    fn renew_snapshots(&self, since: Option<Position>, consumers: Consumers) -> Option<Position> {
        let settings = self.snapshots.settings()?;
        let catalog = self.snapshots.catalog()?;
        let stored = || catalog.of(&settings.class);
        let next = stored().map(|manifest| manifest.id.position).max().unwrap_or_default().next();
        let since = since.unwrap_or(next.max(consumers.replica));
        let renewed = stored().filter(|manifest| {
            manifest.id.position >= since && !keeps_sent_events(manifest, consumers.unsent_from)
        });
        if renewed.count() < settings.configured.keep as usize {
            self.snapshots.want(next);
        }
        Some(since)
    }

    /// Returns whether there is nothing left to wait for.
    async fn round(&self, consumers: Consumers, is_leader_full: &mut bool) -> bool {
        let Some(settings) = self.snapshots.settings() else { return true };
        let view = self.log.view();
        let is_local = !settings.has_bucket();
        if let Some(key) = consumers.awaited.filter(|key| is_local && !self.snapshots.has(*key)) {
            Box::pin(self.fetch(&view, &settings.class, key)).await;
        }
        let archived = self.archived(&settings).await;
        self.record_log_start(&archived);
        let inventories = self.inventories(&view, is_local).await;
        let leader = view.leader.and_then(|leader| inventories.get(&leader));
        *is_leader_full = leader.is_some_and(|(_, leader)| leader.is_full);
        let has_asked_leader = view.leader == Some(view.id) || leader.is_some();
        let mut settled = has_asked_leader || !(is_local || consumers.publishes);
        if is_local {
            settled &= self.import(&settings, &inventories, settled).await;
        }
        let Some(catalog) = self.snapshots.catalog() else { return false };
        let is_durable = |manifest: &&Manifest| {
            let holds = |id: &&MemberId| {
                **id == view.id
                    || inventories
                        .get(id)
                        .is_some_and(|(_, inventory)| inventory.snapshots.contains(manifest))
            };
            !is_local
                || view.voters.iter().all(|voters| voters.iter().filter(holds).count() * 2 > voters.len())
        };
        let is_shared =
            |manifest: &&Manifest| inventories.values().all(|(_, other)| other.snapshots.contains(manifest));
        self.snapshots.set_copies(Copies {
            on_all: catalog.of(&settings.class).rfind(is_shared).map(Manifest::key),
            on_majority: catalog.of(&settings.class).filter(is_durable).map(Manifest::key).collect(),
            has_asked_leader,
        });
        let durable = catalog.snapshots.iter().filter(is_durable);
        settled &= durable.clone().count() == catalog.snapshots.len();
        // With S3, the catalog is refreshed in the background after each announcement.
        settled &= *self.snapshots.saved().borrow() <= catalog.snapshots.last().map(Manifest::key);
        self.log.node.holders.set(is_local.then(|| self.holders(&catalog, &inventories)).flatten());

        // A full disk outweighs a fallback for the first snapshot, a rebuild of the local application, and retention.
        let urgent = self.log.disk_warning().is_some();
        let is_rejected_elsewhere = |manifest: &Manifest| {
            inventories.values().any(|(_, inventory)| inventory.rejected.contains_key(&manifest.name()))
        };
        let trusted =
            durable.filter(|manifest| catalog.is_trusted(manifest) && !is_rejected_elsewhere(manifest));
        let trusted: Vec<_> = trusted.collect();
        let copies = if urgent { 1 } else { settings.copies() };
        let Some(wanted) = settings.purge_bound(&trusted, copies) else { return settled };
        let retained = self.retained_from(&settings, &catalog, &archived).unwrap_or(wanted);
        let mut bound = if urgent { wanted } else { wanted.min(consumers.replica).min(retained) };
        // The archive catches up within moments, but the retention period moves only with the next snapshot.
        let wanted = if urgent || archived.is_some() { wanted } else { wanted.min(retained) };
        if consumers.publishes {
            let published = leader.map_or(view.mirrored.published, |(_, leader)| leader.published);
            bound = bound.min(self.log.node.position(published.unwrap_or(0)));
        }
        let node = &self.log.node;
        let first = self.log.node.store.first();
        let purged = self.log.trim(bound).await;
        self.record_log_start(&archived);
        if settings.retention.is_some() && urgent && node.store.first() > first.max(node.index(retained)) {
            tracing::warn!(
                before = %bound,
                "the sidecar's volume is nearly full, so this member purged entries that snapshots.retain needs; \
                 give it a larger volume, shorten the period, or store the snapshots in a bucket"
            );
            if is_local && let Err(error) = self.prune(&settings).await {
                tracing::warn!(%error, "cannot delete the snapshots before the log's start");
            }
        }
        purged.inspect_err(|error| tracing::debug!(%error, "cannot purge the log yet")).is_ok()
            && settled
            && bound == wanted
    }

    async fn archived(&self, settings: &Settings) -> Archived {
        let genesis = &self.log.node.genesis;
        // A static group has no archive.
        if settings.retention.is_none() || genesis.first.is_none() {
            return None;
        }
        let s3 = self.snapshots.s3()?;
        let opened = async { Archive::open(s3?, self.snapshots.staging()?.clone()).await }.await;
        let of_this_log = opened.map(|archive| archive.filter(|archive| archive.is_part_of(genesis)));
        Some(of_this_log.map(|archive| archive.map_or(0..0, |archive| archive.indexes())))
    }

    /// The position from which retention needs the local log, or `None` without retention.
    fn retained_from(&self, settings: &Settings, catalog: &Catalog, archived: &Archived) -> Option<Position> {
        let retention = settings.retention?;
        Some(match archived {
            Some(indexes) => self.log.node.position(indexes.as_ref().map_or(0, |indexes| indexes.end)),
            None => retention.bound(&settings.classes, &catalog.trusted(), self.snapshots.retention_time()),
        })
    }

    /// Records how far back an export from this member can read.
    fn record_log_start(&self, archived: &Archived) {
        let local = self.log.node.store.first();
        let first = match archived {
            Some(Ok(indexes)) if indexes.end >= local => indexes.start.min(local),
            Some(Ok(_)) | None => local,
            // An unavailable bucket is reported elsewhere.
            Some(Err(_)) => return,
        };
        self.snapshots.set_log_start(if first == 0 { Position(0) } else { self.log.node.position(first) });
    }

    async fn prune(&self, settings: &Settings) -> Result<(), Error> {
        for class in &settings.classes {
            let catalog = self.snapshots.refresh().await?;
            self.snapshots.prune(&catalog, class).await?;
        }
        Ok(())
    }

    /// Asks the voters, or only the leader with S3. The leader also asks the learners that it may promote.
    async fn inventories(&self, view: &View, is_local: bool) -> Inventories {
        let is_relevant = |id: MemberId| match is_local {
            true => view.leader == Some(view.id) || view.voters.iter().any(|voters| voters.contains(&id)),
            false => view.leader == Some(id),
        };
        let others = view.members.iter().filter(|other| other.id != view.id && is_relevant(other.id));
        let requests: Vec<_> = others.map(|other| self.inventory(other, is_local)).collect();
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn inventory(
        &self,
        other: &MemberProgress,
        is_local: bool,
    ) -> Option<(MemberId, (Peer, Inventory))> {
        let member = self.log.addresses().resolve(other.id, &other.member);
        let peer = Peer {
            client: self.client.clone(),
            target: Target { pod: member.agent, address: member.address },
        };
        let saved = if is_local { *self.snapshots.saved().borrow() } else { None };
        let inventory = peer.inventory(saved).await?;
        Some((other.id, (peer, inventory)))
    }

    /// Copies one snapshot from the first member that offers it. The class is paused meanwhile, so this also asks the
    /// learners, and does not wait for members that are down.
    async fn fetch(&self, view: &View, class: &str, key: SnapshotKey) {
        let Ok(lineage) = self.snapshots.lineage().await else { return };
        let mut responses: FuturesUnordered<_> = view
            .members
            .iter()
            .filter(|other| other.id != view.id)
            .map(|other| self.inventory(other, true))
            .collect();
        while let Some(response) = responses.next().await {
            let Some((id, (peer, inventory))) = response else { continue };
            let is_wanted = |manifest: &&Manifest| {
                manifest.id.class == class && manifest.key() == key && lineage.includes(&manifest.id)
            };
            let Some(manifest) = inventory.snapshots.iter().find(is_wanted).cloned() else { continue };
            if self.copy(&manifest, &Inventories::from([(id, (peer, inventory))]), 0).await {
                return;
            }
        }
    }

    /// Copies the group's newest and retained snapshots to the local store.
    /// The order is that of [`copy_order`]. Returns whether it now has them all.
    async fn import(&self, settings: &Settings, inventories: &Inventories, includes_leader: bool) -> bool {
        let Ok(catalog) = self.snapshots.refresh().await else { return false };
        let offered = inventories.values().flat_map(|(_, inventory)| &inventory.snapshots);
        let mut manifests: Vec<&Manifest> =
            offered.filter(|manifest| catalog.lineage.includes(&manifest.id)).collect();
        manifests.extend(&catalog.snapshots);
        manifests.sort_by_key(|manifest| (&manifest.id.class, Reverse(manifest.key())));
        manifests.dedup();
        let rejected: BTreeMap<_, _> =
            inventories.values().flat_map(|(_, inventory)| &inventory.rejected).collect();
        let is_trusted =
            |manifest: &Manifest| catalog.is_trusted(manifest) && !rejected.contains_key(&manifest.name());
        let mut retained = BTreeSet::new();
        for class in &settings.classes {
            let is_of_class = |manifest: &&Manifest| manifest.id.class == *class;
            let timeline = Timeline::new(manifests.iter().copied().filter(is_of_class), &catalog.lineage);
            manifests.retain(|manifest| !(is_of_class(manifest) && timeline.is_aborted(manifest)));
            if self.log.disk_warning().is_some() {
                continue;
            }
            let of_class = manifests.iter().rev().copied().filter(is_of_class);
            let trusted = of_class.filter(|manifest| is_trusted(manifest));
            let positions = self.snapshots.retained(settings, trusted.collect(), &timeline);
            retained.extend(positions.into_iter().map(|position| (class, position)));
        }
        let mut copies = BTreeMap::<&str, u32>::new();
        let mut complete = true;
        let has_own = manifests.iter().any(|manifest| manifest.id.class == settings.class);
        for (turn, manifest) in copy_order(manifests, &settings.class, is_trusted).into_iter().enumerate() {
            let copies = copies.entry(&manifest.id.class).or_default();
            if *copies >= catalog.keep(&manifest.id.class, settings.configured.keep)
                && !retained.contains(&(&manifest.id.class, manifest.id.position))
            {
                continue;
            }
            if catalog.snapshots.contains(manifest) || self.copy(manifest, inventories, turn).await {
                let name = manifest.name();
                match rejected.get(&name) {
                    Some(why) if !catalog.rejected.contains_key(&name) => {
                        self.snapshots.adopt_rejection(name, (*why).clone());
                        complete &= self.snapshots.mark_rejections().await.is_ok();
                    }
                    None if catalog.is_trusted(manifest) => {
                        *copies += 1;
                        let is_enough = manifest.id.class == settings.class || !has_own;
                        self.snapshots.set_synced(includes_leader && is_enough);
                    }
                    _ => {}
                }
            } else {
                complete = false;
            }
        }
        self.snapshots.set_synced(includes_leader && complete);
        complete
    }

    /// Copies a snapshot from a peer that has an intact one. `turn` counts the snapshots before it in this round.
    async fn copy(&self, manifest: &Manifest, inventories: &Inventories, turn: usize) -> bool {
        let holders = inventories.values().filter(|(_, inventory)| inventory.snapshots.contains(manifest));
        for (peer, _) in source_order(holders.collect(), self.log.view().id, turn) {
            let pod = &peer.target.pod;
            let position = manifest.id.position;
            match self.snapshots.import(manifest, peer).await {
                Ok(()) => return true,
                // The peer may have pruned it in the meantime.
                Err(error @ Error::Unavailable(_)) => tracing::info!(%error, pod, "cannot copy a snapshot"),
                Err(error) => {
                    let message =
                        format!("Cannot copy the snapshot at position {position} from pod {pod}: {error}.");
                    self.snapshots.report(reason::SNAPSHOT_FAILED, Some(message));
                }
            }
        }
        false
    }

    /// The members that could replace this one as the holder of every class's state. `None` if the log suffices.
    fn holders(&self, catalog: &Catalog, inventories: &Inventories) -> Option<BTreeSet<MemberId>> {
        let first = self.log.node.position(self.log.node.store.first());
        // An imported snapshot lies before the log's start. Every member can unpack it from the log.
        let local: Vec<_> = catalog
            .snapshots
            .iter()
            .filter(|manifest| manifest.id.position >= self.log.node.position(0))
            .collect();
        let complete = inventories
            .iter()
            .filter(|(_, (_, inventory))| can_replace(&inventory.snapshots, &local, first, &catalog.lineage));
        (!local.is_empty()).then(|| complete.map(|(id, _)| *id).collect())
    }
}

/// Orders snapshots by when a new member needs them: its own class's newest trusted one to become ready, those of the
/// other classes to be promoted, and then the fallbacks. Each class's `manifests` are ordered newest first.
fn copy_order<'a>(
    mut manifests: Vec<&'a Manifest>,
    class: &str,
    is_trusted: impl Fn(&Manifest) -> bool,
) -> Vec<&'a Manifest> {
    let mut newest = BTreeMap::new();
    for manifest in manifests.iter().copied().filter(|manifest| is_trusted(manifest)) {
        newest.entry(&manifest.id.class).or_insert(manifest.key());
    }
    let is_fallback =
        |manifest: &Manifest| newest.get(&manifest.id.class).is_some_and(|newest| manifest.key() < *newest);
    manifests.sort_by_key(|manifest| (is_fallback(manifest), manifest.id.class != class));
    manifests
}

/// Rotates the peers that hold a snapshot, so that neither all members nor all snapshots use the same one.
fn source_order<T>(mut holders: Vec<T>, member: MemberId, turn: usize) -> Vec<T> {
    let start = xxh3_64(&member.to_be_bytes()) as usize / 2 + turn;
    let first = start.checked_rem(holders.len()).unwrap_or(0);
    holders.rotate_left(first);
    holders
}

/// Whether the `other` snapshots can rebuild every class that the `local` ones can, with a log that starts at `first`.
fn can_replace(other: &[Manifest], local: &[&Manifest], first: Position, lineage: &Lineage) -> bool {
    let classes: BTreeSet<&String> = local.iter().map(|manifest| &manifest.id.class).collect();
    classes.into_iter().all(|class| {
        let both = local.iter().copied().chain(other).filter(|manifest| manifest.id.class == *class);
        let timeline = Timeline::new(both, lineage);
        let is_held = |needed: &&Manifest| {
            other.iter().any(|manifest| manifest.id.class == *class && manifest.key() == needed.key())
        };
        let mut starts = timeline.starts(Position(u64::MAX)).snapshots;
        starts.retain(|manifest| manifest.id.position >= first);
        timeline.undecided().iter().all(is_held) && (starts.is_empty() || starts.iter().any(is_held))
    })
}

/// Whether over half of the entries that a snapshot keeps for unsent events are no longer needed. Renewing it sooner would
/// take one snapshot after another for as long as a slow endpoint catches up.
fn keeps_sent_events(manifest: &Manifest, unsent_from: Option<Position>) -> bool {
    let middle = manifest.events.unsent_from.map(|first| Position(first.0.midpoint(manifest.id.position.0)));
    middle.is_some_and(|middle| unsent_from.is_none_or(|now| now > middle))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::manifest::tests::{lineage, manifest};
    use crate::snapshot::timeline::tests::Class;

    #[test]
    fn a_replacement_member_needs_a_resyncs_snapshot_unless_it_was_aborted() {
        // For each of the class's snapshots, whether a member that lacks the later ones can replace one with all.
        let verdicts = |class: Class, first| -> Vec<bool> {
            let local: Vec<_> = class.snapshots.iter().collect();
            (0..local.len())
                .map(|last| can_replace(&class.snapshots[..=last], &local, Position(first), &lineage()))
                .collect()
        };
        for stores_origin in [false, true] {
            let open = || Class::default().snapshot(10).resync(20, stores_origin);
            assert_eq!(verdicts(open(), 10), [false, true]);
            assert_eq!(verdicts(open().activate().snapshot(30), 10), [false, true, true]);
            assert_eq!(verdicts(open().abort().snapshot(30), 10), [true, true, true]);
            assert_eq!(verdicts(open().abort().snapshot(30), 15), [false, false, true]);
        }
    }

    #[test]
    fn a_new_member_copies_one_snapshot_of_each_class_before_any_fallback() {
        let snapshots = [("a", 35), ("a", 15), ("own", 30), ("own", 20), ("own", 10)]
            .map(|(class, position)| manifest(class, position));
        let order = |rejected: u64| -> Vec<u64> {
            let is_trusted = |manifest: &Manifest| manifest.id.position.0 != rejected;
            let ordered = copy_order(snapshots.iter().collect(), "own", is_trusted);
            ordered.iter().map(|manifest| manifest.id.position.0).collect()
        };
        assert_eq!(order(0), [30, 35, 20, 10, 15]);
        assert_eq!(order(30), [30, 20, 35, 10, 15]);
    }

    #[test]
    fn members_and_snapshots_use_different_sources() {
        let first = |member, turn| source_order(vec![0, 1, 2], member, turn)[0];
        let mut sent = [0; 3];
        for member in 0..300 {
            sent[first(member, 0)] += 1;
            assert_eq!(BTreeSet::from([0, 1, 2].map(|turn| first(member, turn))).len(), 3);
        }
        assert!(sent.iter().all(|copies| (70..130).contains(copies)), "{sent:?}");
        assert!(source_order(Vec::<u8>::new(), 1, 1).is_empty());
    }

    #[test]
    fn a_full_disk_renews_a_snapshot_once_half_of_its_backlog_is_sent() {
        let mut stored = manifest("a", 100);
        assert!(!keeps_sent_events(&stored, None));
        stored.events.unsent_from = Some(Position(20));
        let renews =
            [Some(20), Some(60), Some(61), None].map(|now| keeps_sent_events(&stored, now.map(Position)));
        assert_eq!(renews, [false, false, true, true]);
    }
}
