//! Network namespaces on one bridge: the bed's own small internet, without a link to the machine's.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::{
    NODES, SERVICE_RANGE, SWITCH, TestCluster, hosts, node_address, node_name, node_pod_range,
};
use crate::util::command::{finish, finish_silently};

/// The kernel does it at once; a busy machine may take longer.
const LIMIT: Duration = Duration::from_secs(60);

/// Makes the namespaces, their links and their routes.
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
        let own = format!(
            "link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\nroute add default via {SWITCH}\n{routes}"
        );
        ip(&["-netns", &cluster.namespace_name(&host), "-batch", "-"], &own)?;
        settings(cluster, &host, true)?;
    }
    Ok(())
}

/// What of the kernel is not there yet. The machine's own bridges, which its virtual machines may be on, stay as they are: from
/// its start on that module has the firewall see what passes there.
fn modules() -> Result<()> {
    let script = "cd /proc/sys/net; [ -e netfilter/nf_conntrack_max ] || modprobe nf_conntrack; \
                  [ -e bridge ] || { modprobe br_netfilter; \
                  for each in iptables ip6tables arptables; do echo 0 > bridge/bridge-nf-call-$each; done; }";
    let status = finish_silently("sh", Command::new("sh").args(["-ec", script]), LIMIT)?;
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

/// Kernel settings of one namespace. Traffic between pods of one node must pass iptables, or answers of a Service
/// on the same node keep the pod's address; what the switch merely passes on between hosts must not.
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
    let status = finish_silently("nsenter", &mut command, LIMIT)?;
    ensure!(status.success(), "set the kernel settings of {host}");
    Ok(())
}

/// Takes a host's link down or up again.
pub(crate) fn set_link(cluster: &TestCluster, host: &str, up: bool) -> Result<()> {
    let state = if up { "up" } else { "down" };
    ip(&["-netns", &cluster.namespace_name("switch"), "link", "set", host, state], "")
}

/// Has what comes to a host, or goes from it, get lost: everything, or what is exchanged with these addresses. Nothing is
/// closed or refused: whoever is there hears nothing more.
pub(crate) fn lose(cluster: &TestCluster, host: &str, incoming: bool, peers: &[String]) -> Result<()> {
    // Before anything else is decided of a packet, and after everything: for the host's pods as for itself.
    let (place, link, end) = if incoming {
        (["-t", "raw", "-A", "PREROUTING"], "-i", "-s")
    } else {
        (["-t", "mangle", "-A", "POSTROUTING"], "-o", "-d")
    };
    let all = [String::from("0.0.0.0/0")];
    for peer in if peers.is_empty() { &all[..] } else { peers } {
        iptables(cluster, host, &[&place[..], &[link, "eth0", end, peer, "-j", "DROP"]].concat())?;
    }
    Ok(())
}

/// Ends what [`lose`] began. Nobody else has rules there.
pub(crate) fn lose_nothing(cluster: &TestCluster, host: &str) -> Result<()> {
    iptables(cluster, host, &["-t", "raw", "-F", "PREROUTING"])?;
    iptables(cluster, host, &["-t", "mangle", "-F", "POSTROUTING"])
}

fn iptables(cluster: &TestCluster, host: &str, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", cluster.network_namespace(host).display()))
        .args(["--", "iptables", "-w"])
        .args(arguments);
    let status = finish_silently("iptables", &mut command, LIMIT)?;
    ensure!(status.success(), "iptables {} on {host}", arguments.join(" "));
    Ok(())
}

/// Removes all network namespaces of the bed; links go with them.
pub(crate) fn remove(cluster: &TestCluster) -> Result<()> {
    let prefix = cluster.namespace_name("");
    let Ok(entries) = std::fs::read_dir("/run/netns") else { return Ok(()) };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // `decree-a-switch` belongs to bed `a`, `decree-a-b-switch` to bed `a-b`.
        if name.strip_prefix(&prefix).is_some_and(|host| !host.contains('-')) {
            ip(&["netns", "delete", &name], "")?;
        }
    }
    Ok(())
}

fn ip(arguments: &[&str], input: &str) -> Result<()> {
    let output = finish("ip", Command::new("ip").args(arguments), input, LIMIT)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip {}: {}", arguments.join(" "), errors.trim());
    Ok(())
}
