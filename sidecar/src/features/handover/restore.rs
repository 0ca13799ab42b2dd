//! Keeps a replica from restoring a snapshot from before its revision took over.

use decree_wire::position::Position;

use super::{Handover, View};
use crate::replica::ports::admission::RestoreRules;
use crate::snapshot::candidate::Candidate;
use crate::snapshot::manifest::Manifest;

impl RestoreRules for Handover {
    fn origin(&self) -> Option<Position> {
        self.view().origin()
    }

    fn is_incoming(&self) -> bool {
        self.view().incoming().is_some()
    }

    fn prepare_for(&self, candidates: &[Candidate]) -> bool {
        let is_any_unread = {
            let view = self.view();
            candidates.iter().any(|Candidate { manifest, .. }| {
                view.stored_in(manifest).is_some() && manifest.id.position >= view.next
            })
        };
        if is_any_unread {
            self.change(|view| view.has_history = true);
        }
        !is_any_unread
    }

    fn may_restore(&self, manifest: &Manifest) -> bool {
        self.view().may_restore(manifest)
    }

    /// Below level 20, an aborted resync left an ordinary snapshot, and the log may have been trimmed behind that.
    fn is_last_resort(&self, manifest: &Manifest) -> bool {
        is_of_aborted_resync(&self.view(), manifest)
    }

    fn is_tentative(&self, manifest: &Manifest) -> bool {
        manifest.id.origin_of.is_some_and(|begin| Some(begin) != self.view().revisions.began)
    }

    fn is_foreign(&self, manifest: &Manifest) -> bool {
        let view = self.view();
        let position = manifest.id.position;
        let resync = view.revisions.resynced.as_ref().filter(|resynced| resynced.position == position);
        // In a resync, the manifest's revision is compared below.
        let is_handed_over =
            view.origin() == Some(position) && manifest.id.origin_of.is_none() && resync.is_none();
        if view.incoming().is_some_and(|open| open.request.revision.is_some()) || is_handed_over {
            return true;
        }
        let Some(stored) = &manifest.revisions else { return false };
        // An imported revision counts as another, whatever its name.
        let is_imported = view.stored_in(manifest).is_none();
        // The agent that took the snapshot may have read past the end of its own activation.
        let has_code = stored.began == stored.revisions.began && stored.revisions.has_code(&view.own.code);
        let is_own = stored.revision == view.own.revision || has_code;
        stored.revisions.is_enabled && (!is_own || is_imported)
    }
}

fn is_of_aborted_resync(view: &View, manifest: &Manifest) -> bool {
    let open = view.stored_in(manifest).and_then(|stored| stored.revisions.open.as_ref());
    let begin = open.filter(|open| open.request.resync.is_some()).map(|open| open.begin);
    begin == Some(manifest.id.position) && begin != view.origin()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::protocol::revisions::StoredRevisions;
    use crate::snapshot::manifest::tests::manifest;

    #[test]
    fn a_resync_from_below_level_20_is_the_last_resort_unless_it_was_activated_or_imported() {
        let mut snapshot = manifest("a", 11);
        let mut stored = StoredRevisions::enabled_at(snapshot.id.log.clone(), Position(12));
        let open = json!({
            "begin": 11, "time": 0, "agent": "b", "phase": {"saving": ["b", 11]}, "votes": [],
            "request": {"revision": null, "generation": 0, "voters": 1, "resync": {"pod": "b"}},
        });
        stored.revisions.open = from_value(open).unwrap();
        snapshot.revisions = Some(Box::new(stored));
        for (origin, first, expected) in [(None, 0, true), (Some(11), 0, false), (None, 100, false)] {
            let mut view = View::default();
            view.revisions.active.origin = origin.map(Position);
            view.own.first_position = Position(first);
            assert_eq!(is_of_aborted_resync(&view, &snapshot), expected);
        }
    }
}
