//! The revisions' part of the status: the wanted ones from the plan, and the active ones from the heartbeats.

use std::collections::{BTreeMap, BTreeSet};

use decree_crds::engine::rollout::RolloutStatus;
use decree_wire::rollout::{Rollout, RolloutReport};

use crate::remediation::detector::suspect::View;

/// Updates `previous` with the reports about the log with the incarnation `log`. An agent that starts passes through
/// earlier handovers, so older reports are ignored.
pub(super) fn reported(previous: &[RolloutStatus], view: &View, log: Option<&str>) -> Vec<RolloutStatus> {
    let mut all = previous.to_vec();
    let Some(log) = log else { return all };
    let classes: BTreeSet<&str> = view.agents.values().map(|agent| agent.class.as_str()).collect();
    for class in classes {
        let Some(RolloutReport { changed, active, step, incoming, chosen, resynced, .. }) =
            view.rollout(class, log)
        else {
            continue;
        };
        let status = entry(&mut all, class);
        let position = Some(number(changed.0));
        if status.log.as_deref() == Some(log) && position < status.observed_position {
            continue;
        }
        status.log = Some(log.to_owned());
        status.observed_position = position;
        status.active = active.revision.clone();
        status.activation = active.number.into();
        status.first_position = active.revision.as_ref().map(|_| number(active.first.0));
        status.origin = active.origin.map(|origin| number(origin.0));
        status.resync = resynced.as_ref().map(|resynced| resynced.request.to_string());
        let is_changing = incoming.is_some() || chosen.is_some();
        status.step = if is_changing { step.map(|step| format!("{step:?}")) } else { None };
    }
    all
}

/// Records the configuration of the `classes` that use handovers. Any other class stays listed if it has had one,
/// because its origin still limits skips.
pub(crate) fn set_wanted(all: &mut Vec<RolloutStatus>, classes: &BTreeMap<String, Rollout>) {
    all.retain(|status| status.activation > 0 || classes.contains_key(&status.class));
    for status in all.iter_mut() {
        status.wanted = None;
    }
    for (class, rollout) in classes {
        let status = entry(all, class);
        status.wanted = rollout.wanted.clone();
        status.generation = number(rollout.generation);
    }
}

/// Finds or adds a class in a list that is sorted by class.
fn entry<'a>(all: &'a mut Vec<RolloutStatus>, class: &str) -> &'a mut RolloutStatus {
    let index = all.partition_point(|status| status.class.as_str() < class);
    if all.get(index).is_none_or(|status| status.class != class) {
        all.insert(index, RolloutStatus::default());
        all[index].class = class.to_owned();
    }
    &mut all[index]
}

fn number(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    #[test]
    fn the_status_keeps_the_most_recent_report_about_its_log() {
        let old = example_with_rollout("a", json!({"changed": 8, "step": "Loading", "incoming": "v2"}));
        let active = json!({"number": 1, "revision": "v2", "first": 6, "origin": 5});
        let new = example_with_rollout("b", json!({"changed": 9, "active": active}));
        let behind = example_view([old.clone()]);
        let both = example_view([old, new]);
        let loading = reported(&[], &behind, Some("one"));
        assert_eq!(loading[0].step.as_deref(), Some("Loading"));

        let mut done = reported(&loading, &both, Some("one"));
        set_wanted(&mut done, &from_value(json!({"opa": {"wanted": "v2", "generation": 3}})).unwrap());
        let expected = json!([{
            "class": "opa", "wanted": "v2", "generation": 3, "active": "v2", "activation": 1, "firstPosition": 6,
            "origin": 5, "log": "one", "observedPosition": 9,
        }]);
        assert_eq!(json!(done), expected);
        assert_eq!(reported(&done, &behind, Some("one")), done);
        assert_eq!(reported(&done, &View::default(), Some("one")), done);

        set_wanted(&mut done, &BTreeMap::new());
        assert_eq!((done[0].wanted.as_deref(), done[0].origin), (None, Some(5)));
        done[0].log = Some("lost".into());
        assert_eq!(reported(&done, &behind, Some("one"))[0].origin, None);
    }
}
