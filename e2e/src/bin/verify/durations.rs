//! How long the steps of a run typically take on two cores, for the estimate of the time that remains.

use std::time::Duration;

use crate::selection::{Selection, Stage};

/// The long steps that run one after another. There is no estimate for a filter or a shard.
pub(crate) fn estimates(selection: &Selection, is_cold: bool) -> Vec<(&'static str, Duration)> {
    if selection.filter.is_some() || selection.shard.is_some() {
        return Vec::new();
    }
    let build = |cold: u64, warm: u64| Duration::from_mins(if is_cold { cold } else { warm });
    let tests = |default: u64, full: u64| Duration::from_mins(if selection.full { full } else { default });
    let mut steps = vec![("compiling", build(25, 1))];
    if !selection.only_cluster {
        steps.push(("clippy", build(12, 1)));
        steps.push((Stage::Local.title(), tests(16, 45)));
    }
    if !selection.only_local {
        steps.push((Stage::Installation.title(), tests(2, 8)));
        steps.push((Stage::Kafka.title(), tests(1, 15)));
        steps.push((Stage::Parallel.title(), tests(8, 65)));
        steps.push((Stage::Serial.title(), tests(1, 50)));
    }
    steps
}
