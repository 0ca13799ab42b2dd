//! The snapshots of one log in a store: which are usable, which to build on, and which files to delete.
//!
//! A skip invalidates only the snapshots of the classes that receive the command. The operator lists the other classes
//! in the sidecar configuration.
//!
//! A manifest names the first event that its subscriptions have not sent. No trim passes that event, and an export
//! includes it.
//!
//! A listing of a bucket reuses the manifests of the previous catalog, because each read takes a round trip. Whether a
//! snapshot is complete, and its markers, always come from the new listing.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::position::Position;
use futures::future::join_all;

use super::checked_json;
use super::error::Error;
use super::manifest::{
    ARCHIVE_FOLDER, ARCHIVED_SUFFIX, DAMAGED_SUFFIX, Lineage, MANIFEST_SUFFIX, Manifest, REJECTED_SUFFIX,
    class_folder,
};
use super::store::{Listing, Store};
use super::timeline::Timeline;

mod erasure;

/// The number of small requests that run at once in a bucket.
pub(super) const CONCURRENT_REQUESTS: usize = 16;

/// The content of a store at one time.
#[derive(Clone, Debug)]
pub(crate) struct Catalog {
    pub(crate) lineage: Lineage,
    /// The complete snapshots of this log that are not known to be damaged, oldest first.
    pub(crate) snapshots: Vec<Manifest>,
    /// Why snapshots failed their check in a restore, by the name of their manifest.
    pub(crate) rejected: BTreeMap<String, String>,
    /// The commands that are skipped now.
    pub(crate) skips: Skips,
    pub(crate) unaffected: UnaffectedClasses,
    pub(super) files: Listing,
    /// Why a manifest cannot be read by this build, if there is such a manifest.
    pub(super) unsupported: Option<String>,
    /// The files that are marked as being in an archive storage class.
    archived: BTreeSet<String>,
    /// The manifests that are themselves in an archive storage class. Their files are unknown.
    archived_manifests: Vec<String>,
    /// Another agent has pruned a listed manifest before it was read. That agent's snapshot is not listed, and may
    /// reference files that seem unused.
    is_outdated: bool,
}

impl Catalog {
    pub(crate) fn new(lineage: Lineage, files: Listing) -> Self {
        let snapshots = Vec::new();
        let rejected = BTreeMap::new();
        let skips = Skips::default();
        let archived = files.keys().filter_map(|name| name.strip_suffix(ARCHIVED_SUFFIX));
        let archived = archived.map(str::to_owned).collect();
        Self {
            lineage,
            snapshots,
            rejected,
            skips,
            unaffected: UnaffectedClasses::default(),
            files,
            unsupported: None,
            archived,
            archived_manifests: Vec::new(),
            is_outdated: false,
        }
    }

    pub(crate) async fn load(store: &dyn Store, lineage: Lineage) -> Result<Self, Error> {
        Self::from_listing(store, lineage, store.list().await?, BTreeMap::new()).await
    }

    /// The manifests that the listing `files` need not read again, by name. Those that are `doubted` are left out.
    pub(super) fn cached(&self, files: &Listing, doubted: &[String]) -> BTreeMap<String, &Manifest> {
        let named = self.snapshots.iter().map(|manifest| (manifest.name(), manifest));
        let is_unchanged = |name: &String| files.get(name) == self.files.get(name) && !doubted.contains(name);
        named.filter(|(name, _)| is_unchanged(name)).collect()
    }

    pub(super) async fn from_listing(
        store: &dyn Store,
        lineage: Lineage,
        files: Listing,
        mut cached: BTreeMap<String, &Manifest>,
    ) -> Result<Self, Error> {
        let mut catalog = Self::new(lineage, files);
        // A manifest that has lost a file may have been replaced.
        cached.retain(|_, manifest| catalog.is_complete(manifest));
        let is_manifest = |name: &&String| name.ends_with(MANIFEST_SUFFIX) && !catalog.is_damaged(name);
        let names = catalog.files.keys().filter(is_manifest);
        let names: Vec<String> =
            names.filter(|name| catalog.lineage.position_of(name).is_some()).cloned().collect();
        let unread: Vec<&String> = names.iter().filter(|name| !cached.contains_key(*name)).collect();
        let mut manifests = read_manifests(store, &unread).await?;
        for name in &names {
            manifests.extend(cached.get(name).map(|manifest| (name.clone(), Ok(Manifest::clone(manifest)))));
        }
        for (name, manifest) in manifests {
            match manifest {
                Ok(manifest) if manifest.name() == name && catalog.is_complete(&manifest) => {
                    if manifest.events.are_lost(&catalog.lineage) {
                        let why =
                            "the recovered log lacks its last events, which only a replay can produce again";
                        catalog.rejected.insert(name.clone(), why.into());
                    }
                    catalog.snapshots.push(manifest);
                    let marker = format!("{name}{REJECTED_SUFFIX}");
                    if catalog.files.contains_key(&marker) {
                        let why = store.read(&marker).await.unwrap_or_default();
                        catalog
                            .rejected
                            .insert(name, String::from_utf8_lossy(&why).chars().take(500).collect());
                    }
                }
                Ok(_) => {}
                Err(Error::Missing(_)) => catalog.is_outdated = true,
                Err(Error::Archived(_)) => catalog.archived_manifests.push(name),
                Err(Error::Damaged(_)) => {
                    store.mark_damaged(&name).await;
                    catalog.files.insert(format!("{name}{DAMAGED_SUFFIX}"), 0);
                }
                Err(error) => catalog.unsupported = Some(error.to_string()),
            }
        }
        catalog.snapshots.sort_by_key(Manifest::key);
        Ok(catalog)
    }

    fn is_complete(&self, manifest: &Manifest) -> bool {
        manifest.parts().all(|part| self.has(&part.name))
    }

    /// Whether the file is in the store and not known to be damaged.
    pub(super) fn has(&self, name: &str) -> bool {
        self.files.contains_key(name) && !self.is_damaged(name)
    }

    pub(super) fn is_damaged(&self, name: &str) -> bool {
        self.files.contains_key(&format!("{name}{DAMAGED_SUFFIX}"))
    }

    pub(super) fn is_marked_archived(&self, name: &str) -> bool {
        self.archived.contains(name)
    }

    /// A file of the snapshot that is in an archive storage class.
    pub(super) fn archived_part<'a>(&self, manifest: &'a Manifest) -> Option<&'a String> {
        if self.archived.is_empty() {
            return None;
        }
        manifest.parts().map(|part| &part.name).find(|name| self.archived.contains(*name))
    }

    /// A file of the class that is in an archive storage class.
    pub(super) fn archived_file<'a>(&'a self, class: &'a str) -> Option<&'a String> {
        let part = self.of(class).find_map(|manifest| self.archived_part(manifest));
        part.or_else(|| self.archived_manifests_of(class).next())
    }

    fn archived_manifests_of(&self, class: &str) -> impl Iterator<Item = &String> {
        let folder = format!("{}/", class_folder(class));
        self.archived_manifests.iter().filter(move |name| name.starts_with(&folder))
    }

    /// Whether a new snapshot may reference this one's files.
    pub(super) fn is_reusable(&self, manifest: &Manifest) -> bool {
        !self.is_rejected(manifest) && self.archived_part(manifest).is_none()
    }

    /// A class's snapshots, oldest first.
    pub(crate) fn of<'a>(&'a self, class: &'a str) -> impl DoubleEndedIterator<Item = &'a Manifest> + Clone {
        self.snapshots.iter().filter(move |manifest| manifest.id.class == class)
    }

    pub(crate) fn timeline<'a>(&'a self, class: &'a str) -> Timeline<'a> {
        Timeline::new(self.of(class), &self.lineage)
    }

    pub(super) fn is_rejected(&self, manifest: &Manifest) -> bool {
        !self.rejected.is_empty() && self.rejected.contains_key(&manifest.name())
    }

    /// Whether a snapshot may replace the log and older snapshots.
    ///
    /// A revision's own origin never does, because only the log shows whether its handover completed. It is kept for as
    /// long as the snapshot that it was made from.
    pub(crate) fn is_trusted(&self, manifest: &Manifest) -> bool {
        self.is_retainable(manifest) && self.archived_part(manifest).is_none()
    }

    /// Whether a snapshot is trusted, or will be once its archived files are restored. The retention period keeps both.
    pub(super) fn is_retainable(&self, manifest: &Manifest) -> bool {
        manifest.id.origin_of.is_none() && self.is_sound(manifest)
    }

    /// Whether a snapshot has failed no check, and includes no command that was skipped since.
    pub(crate) fn is_sound(&self, manifest: &Manifest) -> bool {
        !self.is_rejected(manifest) && manifest.respects(&self.skips, &self.unaffected, &self.lineage)
    }

    /// Whether a trusted snapshot would seem to include a skipped command without the list of unaffected classes.
    pub(super) fn predates_skip(&self, manifest: &Manifest) -> bool {
        !manifest.respects(&self.skips, &UnaffectedClasses::default(), &self.lineage)
    }

    /// The trusted snapshots of all classes, oldest first.
    pub(crate) fn trusted(&self) -> Vec<&Manifest> {
        self.snapshots.iter().filter(|manifest| self.is_trusted(manifest)).collect()
    }

    /// A class's trusted snapshots, oldest first.
    pub(super) fn trusted_of<'a>(
        &'a self,
        class: &'a str,
    ) -> impl DoubleEndedIterator<Item = &'a Manifest> + Clone {
        self.of(class).filter(|manifest| self.is_trusted(manifest))
    }

    /// A class's snapshots from the oldest of its newest `keep` trusted ones on, or all if it has fewer.
    pub(super) fn recent<'a>(&'a self, class: &'a str, keep: u32) -> impl Iterator<Item = &'a Manifest> {
        let first = self.oldest_base(class, keep);
        self.of(class).filter(move |manifest| Some(manifest.id.position) >= first)
    }

    /// The position of the oldest snapshot that a new one of commands may build on. Any before the newest `keep`
    /// trusted ones is only retained, and neither the journal nor the local log reaches back to it.
    pub(super) fn oldest_base(&self, class: &str, keep: u32) -> Option<Position> {
        let recent = self.trusted_of(class).nth_back(keep.saturating_sub(1) as usize);
        recent.or_else(|| self.of(class).next()).map(|manifest| manifest.id.position)
    }

    /// The position from which the next snapshot of commands may have to read the log. That is the log's start if no
    /// snapshot is trusted, for example because all include a skipped command.
    pub(super) fn history_needed_from(&self, class: &str, keep: u32) -> Position {
        self.trusted_of(class).next().and(self.oldest_base(class, keep)).unwrap_or_default()
    }

    /// Whether any snapshot is damaged or not sound.
    pub(super) fn has_doubtful(&self) -> bool {
        self.damaged().next().is_some() || !self.snapshots.iter().all(|manifest| self.is_sound(manifest))
    }

    /// This log's files that are marked as damaged.
    pub(super) fn damaged(&self) -> impl Iterator<Item = &str> {
        let marked = self.files.keys().filter_map(|name| name.strip_suffix(DAMAGED_SUFFIX));
        marked.filter(|name| self.lineage.position_of(name).is_some())
    }

    /// The files of a class that are not needed by its newest `keep` trusted snapshots, by any between them, or by
    /// those at the positions `retained`. Manifests come first.
    ///
    /// Files newer than the newest snapshot may belong to an upload in progress. A damaged file stays as evidence
    /// until it is older than the newest `keep`, and one of those is trusted. Files of other logs are included only with
    /// `foreign`. An archived manifest may reference any file up to its position, so all of those stay.
    pub(super) fn garbage(
        &self,
        class: &str,
        keep: usize,
        retained: &[Position],
        foreign: bool,
    ) -> Vec<String> {
        // A group that recovers from the log archive cannot use snapshots beyond its end.
        let archive = self.files.keys().filter(|name| name.starts_with(ARCHIVE_FOLDER));
        let archived = archive.filter_map(|name| self.lineage.position_of(name)).max();
        let beyond = self
            .trusted_of(class)
            .filter(|manifest| archived.is_some_and(|end| manifest.needed_until() > end));
        let first =
            self.trusted_of(class).rev().nth(keep.max(beyond.count() + 1) - 1).map(|first| first.id.position);
        let mut kept: Vec<&Manifest> =
            self.of(class).rev().filter(|manifest| Some(manifest.id.position) >= first).collect();
        let timeline = self.timeline(class);
        kept.retain(|manifest| !timeline.is_aborted(manifest));
        if self.unsupported.is_some() || self.is_outdated {
            return Vec::new();
        }
        let Some((&newest, &oldest)) = kept.first().zip(kept.last()) else { return Vec::new() };
        kept.extend(self.of(class).filter(|manifest| retained.contains(&manifest.id.position)));
        let parts = kept.iter().flat_map(|manifest| manifest.parts());
        let parts = parts.flat_map(|part| [part.name.clone(), format!("{}{ARCHIVED_SUFFIX}", part.name)]);
        let manifests = kept.iter().map(|manifest| manifest.name());
        let needed: BTreeSet<String> =
            parts.chain(manifests.flat_map(|name| [format!("{name}{REJECTED_SUFFIX}"), name])).collect();
        let has_trusted = self.trusted_of(class).next().is_some();
        let unknown_until =
            self.archived_manifests_of(class).filter_map(|name| self.lineage.position_of(name)).max();
        let is_garbage = |name: &&String| match self.lineage.position_of(name) {
            None => foreign,
            Some(position) if Some(position) <= unknown_until => false,
            Some(position) if self.is_damaged(name) || name.ends_with(DAMAGED_SUFFIX) => {
                has_trusted && position < oldest.id.position
            }
            Some(position) => position < newest.id.position && !needed.contains(*name),
        };
        let folder = format!("{}/", class_folder(class));
        let files = self.files.keys().filter(|name| name.starts_with(&folder));
        let mut garbage: Vec<String> = files.filter(is_garbage).cloned().collect();
        let is_marker = |name: &String| name.ends_with(DAMAGED_SUFFIX) || name.ends_with(ARCHIVED_SUFFIX);
        garbage.sort_by_key(|name| (!name.ends_with(MANIFEST_SUFFIX), is_marker(name)));
        garbage
    }
}

/// Reads manifests, by name. Fails only if the store does, and not because of one manifest.
pub(super) async fn read_manifests(
    store: &dyn Store,
    names: &[&String],
) -> Result<BTreeMap<String, Result<Manifest, Error>>, Error> {
    let mut manifests = BTreeMap::new();
    for names in names.chunks(if store.is_remote() { CONCURRENT_REQUESTS } else { 1 }) {
        let reads: Vec<_> = names.iter().map(|name| store.read(name)).collect();
        for (&name, content) in names.iter().zip(join_all(reads).await) {
            let manifest = match content {
                Err(error @ (Error::Missing(_) | Error::Archived(_))) => Err(error),
                content => checked_json::decode(name, &content?),
            };
            manifests.insert(name.clone(), manifest);
        }
    }
    Ok(manifests)
}

/// The position before which no class needs the log, or `None` if one needs all of it.
///
/// `copies` is the number of snapshots that each class must have. With two, the log's start remains the fallback
/// for a class's first snapshot.
pub(crate) fn trim_bound<'a>(
    classes: impl IntoIterator<Item = &'a String>,
    snapshots: impl Iterator<Item = &'a Manifest> + Clone,
    copies: usize,
) -> Option<Position> {
    let oldest = |class: &String| {
        let of_class = snapshots.clone().filter(|manifest| manifest.id.class == *class);
        let needed_from = of_class.clone().map(Manifest::needed_from).min()?;
        (of_class.count() >= copies).then_some(needed_from)
    };
    // `None` sorts first.
    classes.into_iter().map(oldest).min().flatten()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::snapshot::manifest::archive_part_name;
    use crate::snapshot::manifest::tests::{lineage, manifest};
    use crate::snapshot::timeline::tests::Class;

    pub(crate) fn catalog(snapshots: &[Manifest]) -> Catalog {
        let parts = snapshots.iter().flat_map(Manifest::parts).map(|part| part.name.clone());
        let files = parts.chain(snapshots.iter().map(Manifest::name)).map(|name| (name, 1)).collect();
        Catalog { snapshots: snapshots.to_vec(), ..Catalog::new(lineage(), files) }
    }

    #[test]
    fn a_rejected_or_invalidated_snapshot_never_displaces_a_trusted_one() {
        let snapshots = [10, 20, 30, 40].map(|position| manifest("a", position));
        let trusted = |catalog: &Catalog| {
            catalog.trusted_of("a").map(|manifest| manifest.id.position.0).collect::<Vec<_>>()
        };
        let mut catalog = catalog(&snapshots);
        let marker = format!("{}{REJECTED_SUFFIX}", snapshots[2].name());
        catalog.files.insert(marker, 1);
        catalog.rejected.insert(snapshots[2].name(), "why".into());
        assert_eq!(trusted(&catalog), [10, 20, 40]);
        assert_eq!(catalog.garbage("a", 3, &[], false), Vec::<String>::new());
        assert_eq!(catalog.garbage("a", 2, &[], false).len(), 3, "only the files of the first");

        let log = snapshots[0].id.log.clone();
        catalog.skips.skipped.push(decree_wire::document::skips::Place { log, position: Position(15) });
        assert_eq!(trusted(&catalog), [10]);
        assert_eq!(catalog.garbage("a", 1, &[], false), Vec::<String>::new());
    }

    #[test]
    fn a_skip_before_every_snapshot_makes_the_next_one_need_the_whole_history() {
        let mut catalog = catalog(&[manifest("a", 20), manifest("a", 30)]);
        assert_eq!(catalog.history_needed_from("a", 2), Position(20));
        let log = catalog.snapshots[0].id.log.clone();
        catalog.skips.skipped.push(decree_wire::document::skips::Place { log, position: Position(15) });
        assert_eq!(catalog.history_needed_from("a", 2), Position(0));
    }

    #[test]
    fn damage_is_reported_until_a_trusted_snapshot_replaces_it() {
        let marker = format!("{}{DAMAGED_SUFFIX}", manifest("a", 10).name());
        for origin_of in [Some(Position(20)), None] {
            let mut later = manifest("a", 20);
            later.id.origin_of = origin_of;
            let mut catalog = catalog(&[later]);
            catalog.files.insert(marker.clone(), 0);
            assert_eq!(catalog.garbage("a", 1, &[], false).contains(&marker), origin_of.is_none());
        }
    }

    #[test]
    fn an_origin_displaces_no_snapshot_and_lasts_as_long_as_its_source() {
        let mut origin = manifest("a", 20);
        origin.id.origin_of = Some(Position(20));
        let snapshots = [manifest("a", 10), manifest("a", 20), origin.clone(), manifest("a", 30)];
        let catalog = catalog(&snapshots);
        let is_deleted =
            |keep, manifest: &Manifest| catalog.garbage("a", keep, &[], false).contains(&manifest.name());
        assert_eq!([3, 2].map(|keep| is_deleted(keep, &snapshots[0])), [false, true]);
        assert_eq!([2, 1].map(|keep| is_deleted(keep, &origin)), [false, true]);
    }

    #[test]
    fn the_next_attempt_prunes_the_origin_of_an_aborted_resync_but_not_of_a_completed_one() {
        let class = Class::default()
            .snapshot(10)
            .resync(20, true)
            .activate()
            .resync(30, true)
            .abort()
            .resync(40, true);
        let garbage = catalog(&class.snapshots).garbage("a", 1, &[], false);
        let deleted: Vec<_> =
            class.snapshots.iter().map(|manifest| garbage.contains(&manifest.name())).collect();
        assert_eq!(deleted, [false, false, true, false]);
    }

    #[test]
    fn pruning_keeps_shared_parts_uploads_in_progress_and_other_logs() {
        let old = manifest("a", 10);
        let new = Manifest { values: old.values.clone(), ..manifest("a", 30) };
        let mut catalog = catalog(&[old.clone(), manifest("b", 15), manifest("a", 20), new]);
        let abandoned = manifest("a", 25).values.name;
        let uploading = manifest("a", 40).values.name;
        let foreign = "a/00000000000000000011-0123456789abcdef.manifest".to_owned();
        catalog.files.extend([abandoned.clone(), uploading, foreign.clone()].map(|name| (name, 1)));
        assert_eq!(catalog.garbage("a", 2, &[], false), [old.name(), old.outcomes.name.clone(), abandoned]);
        assert!(catalog.garbage("a", 2, &[], true).contains(&foreign));
        let archived = archive_part_name(&old.id.log, Position(19));
        catalog.files.insert(archived.clone(), 1);
        assert!(
            !catalog.garbage("a", 2, &[], false).contains(&old.name()),
            "the archive ends before the others"
        );
        catalog.files.remove(&archived);
        catalog.unsupported = Some("a newer format".into());
        assert_eq!(catalog.garbage("a", 2, &[], true), Vec::<String>::new());
    }

    #[test]
    fn pruning_keeps_retained_snapshots_but_not_those_between_them() {
        let snapshots = [10, 20, 30, 40].map(|position| manifest("a", position));
        let garbage = catalog(&snapshots).garbage("a", 2, &[Position(10)], false);
        let thinned = &snapshots[1];
        assert_eq!(garbage, [thinned.name(), thinned.outcomes.name.clone(), thinned.values.name.clone()]);
    }

    #[test]
    fn a_retained_snapshot_is_a_base_only_in_place_of_a_doubtful_one() {
        let snapshots = [10, 20, 30, 40].map(|position| manifest("a", position));
        let mut catalog = catalog(&snapshots);
        let oldest = |catalog: &Catalog| [1, 2, 9].map(|keep| catalog.oldest_base("a", keep).unwrap().0);
        assert_eq!((oldest(&catalog), catalog.oldest_base("b", 2)), ([40, 30, 10], None));
        catalog.rejected.insert(snapshots[3].name(), "why".into());
        assert_eq!(oldest(&catalog), [30, 20, 10]);
    }

    #[test]
    fn the_log_is_trimmed_only_behind_the_oldest_snapshot_of_every_class() {
        let snapshots = [manifest("a", 10), manifest("b", 15), manifest("a", 20)];
        let bound = |classes: &[&str], copies| {
            let classes: Vec<String> = classes.iter().map(|class| (*class).into()).collect();
            trim_bound(&classes, snapshots.iter(), copies).map(|position| position.0)
        };
        assert_eq!(
            [bound(&["a", "b"], 1), bound(&["b"], 1), bound(&["a"], 2)],
            [Some(10), Some(15), Some(10)]
        );
        assert_eq!([bound(&["a", "b"], 2), bound(&["a", "c"], 1), bound(&[], 1)], [None; 3]);
    }

    #[test]
    fn a_skip_invalidates_only_the_snapshots_of_the_classes_that_receive_the_command() {
        let mut catalog = catalog(&[manifest("a", 20), manifest("b", 10), manifest("b", 20)]);
        let place =
            decree_wire::document::skips::Place { log: lineage().incarnation, position: Position(15) };
        catalog.unaffected.insert("b", &place);
        catalog.skips.skipped.push(place);
        let verdict = |manifest| (catalog.is_trusted(manifest), catalog.predates_skip(manifest));
        let verdicts: Vec<_> = catalog.snapshots.iter().map(verdict).collect();
        assert_eq!(verdicts, [(false, true), (true, false), (true, true)]);
    }
}
