//! Finds Kafka consumer groups that belong to deleted agent pods.

use std::collections::BTreeSet;

use decree_crds::labels;
use decree_wire::position::EngineName;

/// Maximum number of groups per pass. The rest wait for the next pass or expire in Kafka.
const MAX_GROUPS_PER_PASS: usize = 50;

/// The name prefix of the consumer groups of an engine's agents.
pub fn prefix(engine: &EngineName) -> String {
    labels::consumer_group(&engine.namespace, &engine.name, "")
}

/// The `groups` whose pod no longer exists. `pods` names all existing pods, including terminating ones.
pub fn orphaned(engine: &EngineName, groups: &[String], pods: &BTreeSet<String>) -> Vec<String> {
    let prefix = prefix(engine);
    let gone = |group: &&String| group.strip_prefix(&prefix).is_some_and(|pod| !pods.contains(pod));
    groups.iter().filter(gone).take(MAX_GROUPS_PER_PASS).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_of_the_engines_deleted_pods_are_orphaned() {
        let engine = EngineName { namespace: "shop".into(), name: "policy".into() };
        let groups = ["decree.shop.policy.a", "decree.shop.policy.b", "decree.shop.policy-2.c", "mine"];
        let groups = groups.map(str::to_owned);
        let pods = BTreeSet::from(["b".to_owned()]);
        assert_eq!(orphaned(&engine, &groups, &pods), ["decree.shop.policy.a"]);
        let many: Vec<String> = (0..100).map(|n| format!("decree.shop.policy.{n}")).collect();
        assert_eq!(orphaned(&engine, &many, &pods).len(), MAX_GROUPS_PER_PASS);
    }
}
