//! Says how far back a source can explain commands, and how to keep more.

use decree_wire::delivery::format_time;
use decree_wire::position::Position;

use super::scan::Scan;
use super::source::Reach;

/// A few sentences about the log's start. `None` if the source has the whole log.
pub(super) fn note(scan: &Scan<'_>) -> Option<String> {
    let start = scan.facts.positions.start;
    let advice = match &scan.facts.reach {
        Reach::Unreadable(why) => {
            return Some(format!(
                "The log before position {start} is in the bucket, and cannot be read now: {why}."
            ));
        }
        Reach::Export => "The export has no earlier entries. One taken with `--since` may have them.",
        Reach::Snapshots => {
            "Snapshots have replaced the earlier log. To keep a period from now on, set `spec.snapshots.retain`, for \
             example to `168h`."
        }
        Reach::Retention => {
            "Snapshots have replaced the earlier log. To keep more, raise `spec.snapshots.retain`, and check that the \
             sidecars' volumes are not nearly full."
        }
    };
    // The positions before the first entry may be gaps. Only a read tells whether they were trimmed.
    if start == Position(0) || scan.read(Position(0)..start, |_| Ok(false)).is_ok() {
        return None;
    }
    let time = first_time(scan).map(|time| format!(" ({})", format_time(time))).unwrap_or_default();
    Some(format!("Commands can be explained from position {start}{time} on. {advice}"))
}

fn first_time(scan: &Scan<'_>) -> Option<i64> {
    let mut time = None;
    let read = scan.read(scan.facts.positions.clone(), |stored| {
        time = Some(stored.entry.log_time);
        Ok(false)
    });
    read.ok().and(time)
}
