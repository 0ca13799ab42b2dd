//! Purges the local member's log behind the snapshots. Without S3, it also copies them from the other members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use super::RaftLog;
use super::peers::Target;
use super::peers::client::PeerClient;
use super::types::MemberId;
use super::view::View;
use crate::log::Log;
use crate::snapshot::Snapshots;
use crate::snapshot::catalog::trim_bound;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::Manifest;
use crate::snapshot::settings::Settings;

pub(crate) mod peers;

use peers::{Inventory, Peer};

/// Interval between rounds while nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// First interval between rounds while waiting for a peer or the replica. It doubles up to the idle interval.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(RETRY_INTERVAL)
    .with_max_delay(IDLE_INTERVAL)
    .without_max_times();

/// What else still needs the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consumers {
    /// The local replica's next position.
    pub(crate) replica: Position,
    /// Whether the group publishes to a decisions topic.
    pub(crate) publishes: bool,
}

#[derive(Debug)]
pub(crate) struct Compaction {
    pub(crate) log: RaftLog,
    pub(crate) snapshots: Snapshots,
    pub(crate) client: PeerClient,
}

type Inventories = BTreeMap<MemberId, (Peer, Inventory)>;

impl Compaction {
    /// Runs until dropped.
    pub(crate) async fn run(&self, consumers: impl Fn() -> Consumers) {
        let (mut saved, mut membership) = (self.snapshots.saved(), self.log.node.raft.server_metrics());
        let mut backoff = BACKOFF.build();
        loop {
            self.snapshots.enabled().await;
            let settled = Box::pin(self.round(consumers())).await;
            sleep(RETRY_INTERVAL).await;
            let delay = backoff.next().filter(|_| !settled).unwrap_or(IDLE_INTERVAL);
            tokio::select! {
                () = sleep(delay) => {}
                _ = saved.changed() => backoff = BACKOFF.build(),
                _ = membership.changed() => backoff = BACKOFF.build(),
                () = self.log.node.holders.promotion_refused() => backoff = BACKOFF.build(),
            }
        }
    }

    /// Returns whether there is nothing left to wait for.
    async fn round(&self, consumers: Consumers) -> bool {
        let (Some(settings), view) = (self.snapshots.settings(), self.log.view()) else { return true };
        let is_local = settings.configured.s3.is_none();
        let inventories = self.inventories(&view, is_local, consumers.publishes).await;
        let leader = view.leader.and_then(|leader| inventories.get(&leader));
        let mut settled =
            view.leader == Some(view.id) || leader.is_some() || !(is_local || consumers.publishes);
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
        let durable = catalog.snapshots.iter().filter(is_durable);
        settled &= durable.clone().count() == catalog.snapshots.len();
        // With S3, the catalog is refreshed in the background after each announcement.
        settled &=
            *self.snapshots.saved().borrow() <= catalog.snapshots.last().map(|newest| newest.id.position);
        self.log.node.holders.set(is_local.then(|| self.holders(&catalog.snapshots, &inventories)).flatten());

        // A full disk outweighs a fallback for the first snapshot, and a rebuild of the local application.
        let urgent = self.log.disk_warning().is_some();
        let is_rejected_elsewhere = |manifest: &Manifest| {
            inventories.values().any(|(_, inventory)| inventory.rejected.contains_key(&manifest.name()))
        };
        let trusted =
            durable.filter(|manifest| catalog.is_trusted(manifest) && !is_rejected_elsewhere(manifest));
        let Some(wanted) = trim_bound(&settings.classes, trusted, if urgent { 1 } else { settings.copies() })
        else {
            return settled;
        };
        let mut bound = if urgent { wanted } else { wanted.min(consumers.replica) };
        if consumers.publishes {
            let published = leader.map_or(view.mirrored.published, |(_, leader)| leader.published);
            bound = bound.min(self.log.node.position(published.unwrap_or(0)));
        }
        let purged = self.log.trim(bound).await;
        purged.inspect_err(|error| tracing::debug!(%error, "cannot purge the log yet")).is_ok()
            && settled
            && bound == wanted
    }

    /// Asks the voters, or only the leader with S3. The leader also asks the learners that it may promote.
    async fn inventories(&self, view: &View, is_local: bool, publishes: bool) -> Inventories {
        let is_relevant = |id: MemberId| match is_local {
            true => view.leader == Some(view.id) || view.voters.iter().any(|voters| voters.contains(&id)),
            false => publishes && view.leader == Some(id),
        };
        let others = view.members.iter().filter(|other| other.id != view.id && is_relevant(other.id));
        let requests = others.map(|other| async {
            let member = self.log.addresses().resolve(other.id, &other.member);
            let peer = Peer {
                client: self.client.clone(),
                target: Target { pod: member.agent, address: member.address },
            };
            let inventory = peer.inventory().await?;
            Some((other.id, (peer, inventory)))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Copies the group's newest snapshots to the local store, starting with the one that the replica needs.
    /// Returns whether it now has them all.
    async fn import(&self, settings: &Settings, inventories: &Inventories, includes_leader: bool) -> bool {
        let Ok(catalog) = self.snapshots.refresh().await else { return false };
        let offered = inventories.values().flat_map(|(_, inventory)| &inventory.snapshots);
        let mut manifests: Vec<&Manifest> =
            offered.filter(|manifest| catalog.lineage.includes(&manifest.id)).collect();
        manifests.extend(&catalog.snapshots);
        manifests.sort_by_key(|manifest| {
            (manifest.id.class != settings.class, std::cmp::Reverse(manifest.id.position))
        });
        manifests.dedup();
        let rejected: BTreeMap<_, _> =
            inventories.values().flat_map(|(_, inventory)| &inventory.rejected).collect();
        let (mut copies, mut complete) = (BTreeMap::<&str, u32>::new(), true);
        for manifest in manifests {
            let copies = copies.entry(&manifest.id.class).or_default();
            if *copies == settings.configured.keep {
                continue;
            }
            if catalog.snapshots.contains(manifest) || self.copy(manifest, inventories).await {
                let name = manifest.name();
                match rejected.get(&name) {
                    Some(why) if !catalog.rejected.contains_key(&name) => {
                        self.snapshots.adopt_rejection(name, (*why).clone());
                        complete &= self.snapshots.mark_rejections().await.is_ok();
                    }
                    None if catalog.is_trusted(manifest) => {
                        *copies += 1;
                        self.snapshots.set_synced(includes_leader);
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

    /// Copies a snapshot from the first peer that has an intact one.
    async fn copy(&self, manifest: &Manifest, inventories: &Inventories) -> bool {
        for (peer, _) in inventories.values().filter(|(_, inventory)| inventory.snapshots.contains(manifest))
        {
            let (pod, position) = (&peer.target.pod, manifest.id.position);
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
    fn holders(&self, own: &[Manifest], inventories: &Inventories) -> Option<BTreeSet<MemberId>> {
        let first = self.log.node.position(self.log.node.store.first());
        // An imported snapshot lies before the log's start. Every member can unpack it from the log.
        let own: Vec<_> = own.iter().filter(|own| own.id.position >= self.log.node.position(0)).collect();
        let covers = |inventory: &Inventory, class: &str| {
            inventory
                .snapshots
                .iter()
                .any(|manifest| manifest.id.class == class && manifest.id.position >= first)
        };
        let complete = inventories
            .iter()
            .filter(|(_, (_, inventory))| own.iter().all(|own| covers(inventory, &own.id.class)));
        (!own.is_empty()).then(|| complete.map(|(id, _)| *id).collect())
    }
}
