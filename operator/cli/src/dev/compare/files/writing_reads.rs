//! Finds the read that has changed one copy's files.
//!
//! A write during a read proves little, because clients that poll have a read running at any time. So the change must
//! also be unlike a command's: the copy was idle, or it alone has both served that read and changed.

use std::collections::BTreeSet;
use std::time::SystemTime;

use decree_wire::file_state::Part;

use super::sides::Sides;
use crate::dev::agent::Agent;
use crate::dev::compare::advice::quoted_flag;
use crate::render::compare::difference::with_wildcards;

const MAX_LISTED_READS: usize = 4;

/// Names a read after `since` that has written one of `parts`, and the rule for it.
pub(super) fn blame(sides: &Sides<'_>, parts: &[&Part], since: SystemTime) -> Option<String> {
    for (side, agent) in sides.pair.into_iter().enumerate() {
        for part in parts {
            let Some(written) = last_write(agent, part) else { continue };
            let Some(request) = agent.reads.possible_writer(since, written) else { continue };
            let has_served = |other: &&Agent| other.reads.since(since).contains(&request);
            let is_alone = sides
                .opponents_of(side)
                .is_some_and(|others| others.len() > 1 && !others.iter().any(has_served));
            if is_alone || sides.changed_while_idle[side] {
                let file = Part::new(part.file.clone(), None);
                let flag = quoted_flag("--replicate", &with_wildcards(&request)).unwrap_or_default();
                return Some(format!(
                    "{} last wrote {file} while it served the read {request}. Only that copy has the change. A request \
                     that changes state needs a rule:\n  {flag} --reset",
                    agent.name
                ));
            }
        }
    }
    None
}

/// A line for each copy that a read may have changed, because a command may have written the file afterward.
pub(super) fn list_candidates(sides: &Sides<'_>, since: SystemTime) -> String {
    let mut lines = Vec::new();
    for (side, agent) in sides.pair.into_iter().enumerate() {
        let is_suspect = sides.changed_while_idle[side] || sides.opponents_of(side).is_some();
        let requests: BTreeSet<String> =
            agent.reads.since(since).iter().map(|read| with_wildcards(read)).collect();
        if is_suspect && (1..=MAX_LISTED_READS).contains(&requests.len()) {
            let requests = Vec::from_iter(requests).join(", ");
            lines.push(format!("If a read wrote it: just before, {} served {requests}", agent.name));
        }
    }
    lines.join("\n")
}

fn last_write(agent: &Agent, part: &Part) -> Option<SystemTime> {
    let modified = |name: &str| {
        agent.files_dir().join(name).metadata().ok().filter(|file| file.len() > 0)?.modified().ok()
    };
    modified(&part.file).max(modified(&format!("{}-wal", part.file)))
}
