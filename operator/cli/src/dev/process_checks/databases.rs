//! Finds a database server to which several copies are connected. It knows such a server only by its usual TCP port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use procfs::net::{self, TcpState};

use super::open_files::OpenFiles;

const SERVERS: [(u16, &str); 8] = [
    (1433, "SQL Server"),
    (1521, "Oracle"),
    (3306, "MySQL"),
    (5432, "PostgreSQL"),
    (6379, "Redis"),
    (9042, "Cassandra"),
    (26257, "CockroachDB"),
    (27017, "MongoDB"),
];

/// Explains why the run must stop. A host can have several addresses, so only the ports of the `allowed` addresses count.
pub(super) fn find_shared(copies: &[OpenFiles], allowed: &[String]) -> Option<String> {
    let is_allowed = |port: u16| allowed.iter().any(|address| address.ends_with(&format!(":{port}")));
    let all = net::tcp().into_iter().chain(net::tcp6()).flatten();
    let established = all.filter(|connection| {
        connection.state == TcpState::Established && !is_allowed(connection.remote_address.port())
    });
    find_among(copies, established.map(|connection| (connection.inode, connection.remote_address)))
}

fn find_among(copies: &[OpenFiles], connections: impl Iterator<Item = (u64, SocketAddr)>) -> Option<String> {
    let mut clients: BTreeMap<SocketAddr, BTreeSet<&str>> = BTreeMap::new();
    for (inode, peer) in connections {
        let Some((_, kind)) = SERVERS.iter().find(|(port, _)| *port == peer.port()) else { continue };
        let Some(copy) = copies.iter().find(|copy| copy.sockets.contains(&inode)) else { continue };
        let names = clients.entry(peer).or_default();
        names.insert(&copy.target.name);
        if names.len() > 1 {
            return Some(format!(
                "several copies are connected to {peer}, which is probably a {kind} server. If they write to the same \
                 database, each command changes it once for every copy and every replay. Give each copy an embedded \
                 database in {{dir}}, or send such writes through a subscription. If they only read from it, run decree \
                 dev again with:\n  --allow-direct {peer}"
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::open_files::Target;
    use super::*;

    #[test]
    fn only_one_database_server_with_two_copies_as_clients_is_reported() {
        let copies = [("a", [1, 2]), ("b", [3, 4])].map(|(name, sockets)| OpenFiles {
            target: Target { name: name.into(), ..Target::default() },
            sockets: sockets.into(),
            ..OpenFiles::default()
        });
        let find = |connections: [(u64, &str); 2]| {
            find_among(&copies, connections.into_iter().map(|(inode, peer)| (inode, peer.parse().unwrap())))
        };
        let why = find([(1, "[::1]:5432"), (3, "[::1]:5432")]).unwrap();
        assert!(why.contains("[::1]:5432, which is probably a PostgreSQL server"), "{why}");
        assert_eq!(find([(1, "[::1]:5432"), (2, "[::1]:5432")]), None);
        assert_eq!(find([(1, "[::1]:5432"), (9, "[::1]:5432")]), None);
        assert_eq!(find([(1, "127.0.0.1:5432"), (3, "127.0.0.2:5432")]), None);
        assert_eq!(find([(1, "[::1]:443"), (3, "[::1]:443")]), None);
    }
}
