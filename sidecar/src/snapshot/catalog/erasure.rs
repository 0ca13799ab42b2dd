//! Which snapshots replace those before an erasure. No I/O.

use decree_wire::position::Position;

use super::Catalog;
use crate::protocol::erasure::{Erasure, position};
use crate::snapshot::manifest::{ARCHIVE_FOLDER, Manifest, class_folder};

impl Catalog {
    /// A class's trusted snapshots since their last erasure, newest first. Empty until two of them share no file.
    pub(in crate::snapshot) fn successors<'a>(&'a self, class: &'a str) -> Vec<&'a Manifest> {
        let trusted = self.trusted_of(class).rev();
        let Some(erasure) = trusted.clone().next().and_then(Manifest::completed_erasure) else {
            return Vec::new();
        };
        let since: Vec<_> =
            trusted.take_while(|manifest| manifest.completed_erasure() == Some(erasure)).collect();
        match since[..] {
            [newest, second, ..] if !newest.shares_a_part_with(second) => since,
            _ => Vec::new(),
        }
    }

    /// How many snapshots a class keeps. Those before an erasure do not count toward the `configured` number.
    pub(crate) fn keep(&self, class: &str, configured: u32) -> u32 {
        match self.successors(class).len() {
            0 => configured,
            count => configured.min(count as u32),
        }
    }

    /// The last erasure that every stored snapshot of the class follows.
    pub(in crate::snapshot) fn erasure_of(&self, class: &str) -> Option<Erasure> {
        self.of(class).map(Manifest::completed_erasure).min_by_key(|erasure| position(*erasure))?
    }

    /// The same for all `classes`.
    pub(crate) fn erasure(&self, classes: &[String]) -> Option<Erasure> {
        classes.iter().map(|class| self.erasure_of(class)).min_by_key(|erasure| position(*erasure))?
    }

    /// This log's files from before `position`.
    pub(in crate::snapshot) fn files_before(&self, position: Position) -> impl Iterator<Item = &String> {
        self.files.keys().filter(move |name| self.lineage.position_of(name).is_some_and(|at| at < position))
    }

    /// Those of them that belong to none of the `classes`.
    pub(in crate::snapshot) fn orphans_before(&self, position: Position, classes: &[String]) -> Vec<&String> {
        let folders: Vec<_> =
            classes.iter().map(|class| class_folder(class)).chain([ARCHIVE_FOLDER.into()]).collect();
        let is_owned = |name: &str| {
            name.split_once('/').is_some_and(|(own, _)| folders.iter().any(|folder| folder == own))
        };
        self.files_before(position).filter(|name| !is_owned(name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::catalog::tests::catalog;
    use crate::snapshot::manifest::tests::{erased, manifest};

    #[test]
    fn only_two_trusted_independent_snapshots_without_earlier_events_replace_the_earlier_ones() {
        let old = manifest("a", 10);
        let [first, second] = [20, 30].map(|position| erased("a", position, 15, false));
        let keep = |newest: &Manifest| catalog(&[old.clone(), first.clone(), newest.clone()]).keep("a", 3);
        assert_eq!(keep(&second), 2);
        assert_eq!(keep(&erased("a", 30, 25, false)), 3, "another erasure has begun");
        assert_eq!(keep(&Manifest { values: first.values.clone(), ..second.clone() }), 3);
        assert_eq!(keep(&Manifest { state: old.state.clone(), ..second.clone() }), 3, "it has commands");
        let mut unsent = second.clone();
        unsent.events.unsent_from = Some(Position(12));
        assert_eq!(keep(&unsent), 3);

        let mut all = catalog(&[old, first, second.clone()]);
        assert_eq!(all.erasure(&["a".into()]), None);
        all.rejected.insert(second.name(), "why".into());
        assert_eq!(all.keep("a", 3), 3);
        all.snapshots.remove(0);
        assert_eq!(all.erasure(&["a".into()]), second.erasure);
        assert_eq!(all.erasure(&["a".into(), "b".into()]), None);
        assert_eq!(
            [&["a".to_owned()][..], &[]].map(|classes| all.orphans_before(Position(15), classes).len()),
            [0, 3]
        );
    }
}
