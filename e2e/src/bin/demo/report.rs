//! What the demo prints in the end.

use anyhow::{Result, ensure};
use decree_e2e::{TestCluster, install};

use crate::clients::{CLIENTS, Changed};
use crate::order::Order;
use crate::pods::{ENGINE, Killed, PODS, Row};

/// What happened.
pub(crate) struct Report<'a> {
    pub(crate) order: Order,
    pub(crate) killed: &'a Killed,
    pub(crate) changed: Changed,
    pub(crate) rows: &'a [Row],
    /// What precedes a command that is to see the cluster.
    pub(crate) inside: &'a str,
}

impl Report<'_> {
    /// What was done, and what became of it in every pod.
    pub(crate) fn pods(&self) -> Result<()> {
        let Report { order, killed, changed: Changed { count, longest }, rows, inside: _ } = self;
        println!(
            "\n{count} changes went through Service \"{ENGINE}\" from {CLIENTS} clients, ordered by {}.",
            by(*order)
        );
        let who = if killed.led { ", which led them," } else { "" };
        println!(
            "In the middle {}{who} was killed; nobody waited longer than {:.1} s for an answer.",
            killed.pod,
            longest.as_secs_f64()
        );
        println!("Every pod now says:\n");
        table(rows);
        let same = rows.iter().all(|row| row.digest == rows[0].digest && row.decision == rows[0].decision);
        ensure!(same && !rows[0].digest.is_empty(), "the pods differ: this is a bug in Decree");
        println!(
            "Equal in all {PODS}. The pods' image is Open Policy Agent as it is; their manifest has one label more.\n"
        );
        Ok(())
    }

    /// What Kubernetes has of it, and where to go from here.
    pub(crate) fn resources(&self, cluster: &TestCluster) -> Result<()> {
        println!();
        for kind in self.order.kinds() {
            println!("$ kubectl -n {} get {kind}", self.order.namespace());
            println!("{}", cluster.kubectl(&["-n", self.order.namespace(), "get", kind])?);
        }
        self.next(cluster);
        Ok(())
    }

    fn next(&self, cluster: &TestCluster) {
        let (inside, namespace) = (self.inside, self.order.namespace());
        println!("What to try next:");
        println!("  {inside}kubectl -n {namespace} scale deployment opa --replicas=5");
        println!("  {inside}kubectl -n {namespace} rollout restart deployment opa");
        println!("  {inside}kubectl explain decisionengine.spec");
        if inside.is_empty() {
            println!("Remove it:");
            println!("  kubectl delete namespace {namespace}");
            println!("  helm uninstall {} -n {}", install::RELEASE, install::NAMESPACE);
            return;
        }
        if self.order == Order::Group {
            println!("  cargo demo kafka      the same, ordered by Kafka");
        }
        let name = cluster.name();
        println!("  cargo bed sh --name {name}      a shell inside, with kubectl and helm");
        println!("Take it down:");
        println!("  cargo bed down --name {name}");
    }
}

fn by(order: Order) -> &'static str {
    match order {
        Order::Group => "the pods' own sidecars",
        Order::Kafka => "Kafka",
    }
}

fn table(rows: &[Row]) {
    let grouped = rows.iter().any(|row| row.role.is_some());
    let part = |role: &str| if grouped { format!("{role:<9}") } else { String::new() };
    println!("  {:<24} {}{:>8}  {:<16}  discount of customer-41", "POD", part("ROLE"), "POSITION", "DIGEST");
    for Row { pod, role, position, digest, decision } in rows {
        let role = part(role.as_deref().unwrap_or_default());
        println!("  {pod:<24} {role}{position:>8}  {digest:<16}  {decision}");
    }
    println!();
}
