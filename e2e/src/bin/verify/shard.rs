//! Divides `--full` into shards that can run on separate machines.

/// A part of `--full`. Every test is in exactly one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Shard {
    /// The static checks, and the local tests without real applications
    Local,
    /// Real applications, the hooks and the manual's examples
    Applications,
    /// The Kafka and installation stages
    Infrastructure,
    /// The guarantees of snapshots, backups and handovers
    State,
    /// The other parallel cluster tests
    Guarantees,
    /// The serial tests of Raft groups
    RaftFaults,
    /// The other serial tests
    Faults,
    /// Upgrades from the previous release and back, and the stored data of every release
    Upgrades,
    /// Handovers on the newest Kubernetes
    NewestKubernetes,
    /// A day of production in half an hour, on Raft and on Kafka
    Day,
}

/// How the names of the long tests begin. They report times, so each needs the machine to itself.
pub(crate) const DAY: &str = "serial::day::every_write";

/// Tests that are not in their stage's shard, by the start of their titles. The first match applies.
pub(crate) const BY_PREFIX: &[(&str, Shard)] = &[
    ("applications::upgrade::", Shard::Upgrades),
    ("applications::", Shard::Applications),
    ("guarantees::backup::", Shard::State),
    ("guarantees::changed_code::", Shard::State),
    ("guarantees::handover::", Shard::State),
    ("guarantees::snapshots::", Shard::State),
    ("guarantees::streamed_conversation::", Shard::State),
    ("newest_kubernetes::", Shard::NewestKubernetes),
    (DAY, Shard::Day),
    ("serial::group_", Shard::RaftFaults),
    ("serial::upgrade::", Shard::Upgrades),
];

impl Shard {
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::Local | Self::Applications)
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn the_workflow_runs_every_shard() {
        let workflow = include_str!("../../../../.github/workflows/full.yaml");
        let workflow: serde_json::Value = serde_yaml::from_str(workflow).unwrap();
        let listed = workflow["jobs"]["verify"]["strategy"]["matrix"]["shard"].as_array().unwrap();
        let shards: Vec<Shard> =
            listed.iter().map(|name| Shard::from_str(name.as_str().unwrap(), false).unwrap()).collect();
        assert_eq!(shards, Shard::value_variants());
    }
}
