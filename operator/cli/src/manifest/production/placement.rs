//! Checks where a group's voters run. A preference for spreading is ignored when there are too few nodes.

use crate::render::finding::Finding;

/// Where one voter runs, as far as that is known.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) node: Option<String>,
    pub(crate) zone: Option<String>,
}

/// Reports a node, or else a zone, without which the group has no quorum.
pub(crate) fn check(voters: &[Placement], are_dedicated: bool) -> Option<Finding> {
    // A smaller group survives no failure at all, and has its own finding.
    if voters.len() < 3 {
        return None;
    }
    let nodes: Vec<_> = voters.iter().map(|voter| voter.node.as_deref()).collect();
    if let Some(node) = indispensable(&nodes) {
        return Some(Finding::failure(
            "VotersShareNode",
            format!("Node {node} runs so many of the group's voters that its failure stops all writes."),
            advice("kubernetes.io/hostname", are_dedicated),
        ));
    }
    let zones: Vec<_> = voters.iter().map(|voter| voter.zone.as_deref()).collect();
    let zone = indispensable(&zones)?;
    Some(Finding::warning(
        "VotersShareZone",
        format!("Zone {zone} runs so many of the group's voters that its failure stops all writes."),
        advice("topology.kubernetes.io/zone", are_dedicated),
    ))
}

/// The place without which no majority of `places` remains.
fn indispensable<'a>(places: &[Option<&'a str>]) -> Option<&'a str> {
    places.iter().flatten().copied().find(|place| {
        let remaining = places.iter().filter(|other| **other != Some(*place)).count();
        remaining <= places.len() / 2
    })
}

fn advice(key: &str, are_dedicated: bool) -> String {
    if are_dedicated {
        return format!(
            "Provide nodes with three values of {key} that the group's spec.voterPods allows. Then delete a voter's \
             pod and its claim, one voter at a time."
        );
    }
    format!(
        "Add a topologySpreadConstraint for {key} with whenUnsatisfiable: DoNotSchedule and minDomains: 3. If a volume \
         ties a pod to its place, delete that pod and its claims, one pod at a time."
    )
}
