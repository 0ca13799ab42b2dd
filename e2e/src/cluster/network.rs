//! The test cluster's network: namespaces on one bridge, isolated from the host network.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::{
    NODES, POD_RANGE, SERVICE_RANGE, SWITCH, TestCluster, hosts, node_address, node_name, node_pod_range,
};
use crate::util::command::{finish, run_uncaptured};

/// These commands normally return immediately. The margin is for busy machines.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates the namespaces, links and routes.
pub(crate) fn create(cluster: &TestCluster) -> Result<()> {
    modules()?;
    let names = std::iter::once("switch".to_owned()).chain(hosts().map(|(host, _)| host));
    let namespaces: String =
        names.map(|host| format!("netns add {}\n", cluster.namespace_name(&host))).collect();
    ip(&["-batch", "-"], &namespaces)?;

    let mut switch = format!(
        "link set lo up\n\
         link add br0 type bridge forward_delay 0\n\
         addr add {SWITCH}/24 dev br0\n\
         link set br0 up\n\
         route add {SERVICE_RANGE} dev br0\n"
    );
    for (host, _) in hosts() {
        let peer = cluster.namespace_name(&host);
        switch += &format!(
            "link add {host} type veth peer name eth0 netns {peer}\nlink set {host} master br0 up\n"
        );
    }
    switch += &pod_routes("switch");
    ip(&["-netns", &cluster.namespace_name("switch"), "-batch", "-"], &switch)?;
    settings(cluster, "switch", false)?;

    for (host, address) in hosts() {
        let routes = pod_routes(&host);
        let commands = format!(
            "link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\nroute add default via {SWITCH}\n{routes}"
        );
        ip(&["-netns", &cluster.namespace_name(&host), "-batch", "-"], &commands)?;
        settings(cluster, &host, true)?;
    }
    Ok(())
}

/// Loads missing kernel modules. Loading `br_netfilter` sends bridged traffic through the firewall, so this
/// turns that off again for the host's own bridges, which its virtual machines may use.
fn modules() -> Result<()> {
    let script = "cd /proc/sys/net; [ -e netfilter/nf_conntrack_max ] || modprobe nf_conntrack; \
                  [ -e bridge ] || { modprobe br_netfilter; \
                  for each in iptables ip6tables arptables; do echo 0 > bridge/bridge-nf-call-$each; done; }";
    let status = run_uncaptured("sh", Command::new("sh").args(["-ec", script]), COMMAND_TIMEOUT)?;
    ensure!(status.success(), "load the kernel modules br_netfilter and nf_conntrack");
    Ok(())
}

/// Pods of a node are reached through that node.
fn pod_routes(host: &str) -> String {
    (1..=NODES)
        .filter(|node| node_name(*node) != host)
        .map(|node| format!("route add {} via {}\n", node_pod_range(node), node_address(node)))
        .collect()
}

/// Sets the sysctls of one namespace. Traffic between pods on a node must pass through iptables, or replies
/// from a Service on the same node keep the pod's address. Traffic that the switch forwards between hosts
/// must not.
fn settings(cluster: &TestCluster, host: &str, bridged_traffic_filtered: bool) -> Result<()> {
    let script = format!(
        "cd /proc/sys/net; echo 1 > ipv4/ip_forward; \
         echo {} > bridge/bridge-nf-call-iptables; \
         for each in all default; do echo 0 > ipv4/conf/$each/rp_filter; done",
        u8::from(bridged_traffic_filtered)
    );
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", cluster.network_namespace(host).display()))
        .args(["--", "sh", "-ec", &script]);
    let status = run_uncaptured("nsenter", &mut command, COMMAND_TIMEOUT)?;
    ensure!(status.success(), "set the kernel settings of {host}");
    Ok(())
}

/// Takes a host's link down or up again.
pub(crate) fn set_link(cluster: &TestCluster, host: &str, up: bool) -> Result<()> {
    let state = if up { "up" } else { "down" };
    ip(&["-netns", &cluster.namespace_name("switch"), "link", "set", host, state], "")
}

/// Silently drops a host's incoming or outgoing packets: those exchanged with `peers`, or all if it is empty.
/// Connections are neither closed nor refused.
pub(crate) fn drop_packets(
    cluster: &TestCluster,
    host: &str,
    incoming: bool,
    peers: &[String],
) -> Result<()> {
    // The first and last netfilter hooks, so that the rule covers both the host and its pods.
    let (chain, link, end) = if incoming {
        (["-t", "raw", "-A", "PREROUTING"], "-i", "-s")
    } else {
        (["-t", "mangle", "-A", "POSTROUTING"], "-o", "-d")
    };
    let all = [String::from("0.0.0.0/0")];
    for peer in if peers.is_empty() { &all[..] } else { peers } {
        iptables(cluster, host, &[&chain[..], &[link, "eth0", end, peer, "-j", "DROP"]].concat())?;
    }
    Ok(())
}

/// Removes the rules that [`drop_packets`] added. Nothing else uses these chains.
pub(crate) fn stop_dropping_packets(cluster: &TestCluster, host: &str) -> Result<()> {
    iptables(cluster, host, &["-t", "raw", "-F", "PREROUTING"])?;
    iptables(cluster, host, &["-t", "mangle", "-F", "POSTROUTING"])
}

/// Passes the first packet of each connection from a pod to the program that reads this netfilter queue.
pub(crate) fn queue_pod_connections(cluster: &TestCluster, host: &str, queue: &str) -> Result<()> {
    // This chain sees a Service's endpoint instead of its address, and kube-proxy accepts nothing before it.
    let chain = ["-t", "mangle", "-A", "FORWARD"];
    let packets = ["-s", POD_RANGE, "-m", "conntrack", "--ctstate", "NEW"];
    iptables(cluster, host, &[&chain[..], &packets, &["-j", "NFQUEUE", "--queue-num", queue]].concat())
}

/// Removes the rule that [`queue_pod_connections`] added. Nothing else uses this chain.
pub(crate) fn stop_queueing(cluster: &TestCluster, host: &str) -> Result<()> {
    iptables(cluster, host, &["-t", "mangle", "-F", "FORWARD"])
}

fn iptables(cluster: &TestCluster, host: &str, arguments: &[&str]) -> Result<()> {
    iptables_in(&cluster.network_namespace(host), arguments)
}

/// Runs iptables in the network namespace with this path.
pub(crate) fn iptables_in(namespace: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", namespace.display())).args(["--", "iptables", "-w"]).args(arguments);
    let status = run_uncaptured("iptables", &mut command, COMMAND_TIMEOUT)?;
    ensure!(status.success(), "iptables {} in {}", arguments.join(" "), namespace.display());
    Ok(())
}

/// Removes the test cluster's network namespaces, and with them their links.
pub(crate) fn remove(cluster: &TestCluster) -> Result<()> {
    let prefix = cluster.namespace_name("");
    let Ok(entries) = std::fs::read_dir("/run/netns") else { return Ok(()) };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // `decree-a-switch` belongs to cluster `a`, `decree-a-b-switch` to cluster `a-b`.
        if name.strip_prefix(&prefix).is_some_and(|host| !host.contains('-')) {
            ip(&["netns", "delete", &name], "")?;
        }
    }
    Ok(())
}

fn ip(arguments: &[&str], input: &str) -> Result<()> {
    let output = finish("ip", Command::new("ip").args(arguments), input, COMMAND_TIMEOUT)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip {}: {}", arguments.join(" "), errors.trim());
    Ok(())
}
