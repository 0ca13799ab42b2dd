//! Prints the results of the demo.

use anyhow::{Result, ensure};
use decree_e2e::{TestCluster, install};

use crate::backend::Backend;
use crate::clients::{CLIENTS, WriteStats};
use crate::pods::{ENGINE, Killed, PODS, Row};

/// Results of one demo run.
pub(crate) struct Report<'a> {
    pub(crate) backend: Backend,
    pub(crate) killed: &'a Killed,
    pub(crate) stats: WriteStats,
    pub(crate) rows: &'a [Row],
    /// Command prefix that gives access to the cluster.
    pub(crate) command_prefix: &'a str,
}

impl Report<'_> {
    /// Prints the workload summary and the state of each pod. Fails if the pods have diverged.
    pub(crate) fn pods(&self) -> Result<()> {
        let Report { backend, killed, stats: WriteStats { count, longest }, rows, command_prefix: _ } = self;
        println!(
            "\n{CLIENTS} clients sent {count} writes through Service \"{ENGINE}\", ordered by {}.",
            description(*backend)
        );
        let role = if killed.was_leader { " (the leader)" } else { "" };
        println!(
            "Pod {}{role} was killed midway. The slowest write took {:.1} s.",
            killed.pod,
            longest.as_secs_f64()
        );
        println!("State of each pod:\n");
        table(rows);
        let same = rows.iter().all(|row| row.digest == rows[0].digest && row.decision == rows[0].decision);
        ensure!(same && !rows[0].digest.is_empty(), "the replicas have diverged: this is a bug in Decree");
        println!(
            "All {PODS} replicas match. They run unmodified Open Policy Agent with one extra pod label.\n"
        );
        Ok(())
    }

    /// Prints the Decree resources and suggests next steps.
    pub(crate) fn resources(&self, cluster: &TestCluster) -> Result<()> {
        println!();
        for kind in self.backend.kinds() {
            println!("$ kubectl -n {} get {kind}", self.backend.namespace());
            println!("{}", cluster.kubectl(&["-n", self.backend.namespace(), "get", kind])?);
        }
        self.next(cluster);
        Ok(())
    }

    fn next(&self, cluster: &TestCluster) {
        let command_prefix = self.command_prefix;
        let namespace = self.backend.namespace();
        println!("What to try next:");
        println!("  {command_prefix}kubectl -n {namespace} scale deployment opa --replicas=5");
        println!("  {command_prefix}kubectl -n {namespace} rollout restart deployment opa");
        println!("  {command_prefix}kubectl explain decisionengine.spec");
        if command_prefix.is_empty() {
            println!("Clean up:");
            println!("  kubectl delete namespace {namespace}");
            println!("  helm uninstall {} -n {}", install::RELEASE, install::NAMESPACE);
            return;
        }
        if self.backend == Backend::Group {
            println!("  cargo demo kafka      run this demo with the Kafka backend");
        }
        let name = cluster.name();
        println!("  cargo bed sh --name {name}      open a shell with kubectl and helm");
        println!("Clean up:");
        println!("  cargo bed down --name {name}");
    }
}

fn description(backend: Backend) -> &'static str {
    match backend {
        Backend::Group => "Raft among the pods' sidecars",
        Backend::Kafka => "Kafka",
        Backend::Pulsar => "Pulsar",
    }
}

fn table(rows: &[Row]) {
    let grouped = rows.iter().any(|row| row.role.is_some());
    let part = |role: &str| if grouped { format!("{role:<9}") } else { String::new() };
    println!("  {:<24} {}{:>8}  {:<16}  DISCOUNT (customer-41)", "POD", part("ROLE"), "POSITION", "DIGEST");
    for Row { pod, role, position, digest, decision } in rows {
        let role = part(role.as_deref().unwrap_or_default());
        println!("  {pod:<24} {role}{position:>8}  {digest:<16}  {decision}");
    }
    println!();
}
