//! Lets clients reconnect through the brokers that they knew before an outage.
//!
//! Once all brokers are down, librdkafka forgets them and tries only the bootstrap servers. That finds brokers that have
//! moved. But if the only bootstrap server stays down, it finds none. Each client therefore adds the last known brokers to
//! its bootstrap servers at an outage.
//!
//! Clients with the same bootstrap servers share that knowledge, because a client may be replaced during the outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::connection::Connection;

/// The most addresses that one client adds. librdkafka cannot remove one, and each takes a thread during an outage.
const MAX_ADDED: usize = 32;

/// The brokers in the latest metadata, as `host:port`.
type Addresses = Mutex<Vec<String>>;

/// By bootstrap servers.
static CLUSTERS: Mutex<BTreeMap<String, Weak<Addresses>>> = Mutex::new(BTreeMap::new());

/// One client's view of the brokers.
#[derive(Debug, Default)]
pub(crate) struct KnownBrokers {
    latest: Arc<Addresses>,
    /// The start of the list that librdkafka is logging.
    partial: Mutex<Vec<String>>,
    outages: watch::Sender<()>,
}

impl KnownBrokers {
    pub(crate) fn of(connection: &Connection) -> Self {
        let mut clusters = CLUSTERS.lock();
        clusters.retain(|_, addresses| addresses.strong_count() > 0);
        let shared = clusters.entry(connection.brokers()).or_default();
        let latest = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&latest);
        Self { latest, ..Self::default() }
    }

    /// Processes a line of librdkafka's debug log for `metadata`. No call returns the addresses without a request.
    pub(crate) fn observe(&self, message: &str) {
        let Some(Listed { index, count, address }) = Listed::parse(message) else { return };
        let mut partial = self.partial.lock();
        partial.truncate(index);
        partial.push(address);
        if partial.len() == count {
            *self.latest.lock() = std::mem::take(&mut partial);
        }
    }

    pub(crate) fn report_outage(&self) {
        self.outages.send_replace(());
    }

    /// Passes the known brokers to `add` at each outage, separated by commas, for as long as `owner` exists. Does nothing
    /// outside a Tokio runtime.
    pub(crate) fn add_at_outages<T: Send + Sync + 'static>(
        &self,
        connection: &Connection,
        owner: &Arc<T>,
        add: fn(&T, &str),
    ) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let mut outages = self.outages.subscribe();
        let latest = self.latest.clone();
        let owner = Arc::downgrade(owner);
        let mut servers: BTreeSet<String> = connection.bootstrap_servers.iter().cloned().collect();
        let max_servers = servers.len() + MAX_ADDED;
        runtime.spawn(async move {
            while outages.changed().await.is_ok() {
                let mut new = latest.lock().clone();
                new.retain(|address| servers.len() < max_servers && servers.insert(address.clone()));
                if !new.is_empty()
                    && let Some(alive) = owner.upgrade()
                {
                    add(&alive, &new.join(","));
                    // This may have become the last reference, and closing a client blocks.
                    drop(tokio::task::spawn_blocking(move || drop(alive)));
                }
            }
        });
    }
}

/// One broker in a metadata response.
#[derive(Debug)]
struct Listed {
    index: usize,
    count: usize,
    address: String,
}

impl Listed {
    /// Parses `…   Broker #0/3: kafka-0:9092 NodeId 1`.
    fn parse(message: &str) -> Option<Self> {
        let (_, rest) = message.split_once("  Broker #")?;
        let (place, rest) = rest.split_once(": ")?;
        let (index, count) = place.split_once('/')?;
        let (host, port) = rest.split_once(" NodeId ")?.0.rsplit_once(':')?;
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let address = if is_bare_ipv6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Some(Self { index: index.parse().ok()?, count: count.parse().ok()?, address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(known: &KnownBrokers, lines: &[&str]) {
        for line in lines {
            known.observe(&format!("[thrd:main]: a:1/bootstrap:   Broker #{line} NodeId 7"));
        }
    }

    #[test]
    fn each_complete_list_replaces_the_last_for_all_clients_of_the_cluster() {
        let open = |server| KnownBrokers::of(&Connection::plain([server], "test"));
        let [first, second, unrelated] = ["shared:1", "shared:1", "unrelated:1"].map(open);
        list(&first, &["0/2: kafka-0:9092", "1/2: fd00::1:9093"]);
        assert_eq!(*second.latest.lock(), ["kafka-0:9092", "[fd00::1]:9093"]);
        list(&second, &["0/2: incomplete:1"]);
        assert_eq!(first.latest.lock().len(), 2);
        list(&second, &["0/1: moved:1"]);
        assert_eq!(*first.latest.lock(), ["moved:1"]);
        assert!(unrelated.latest.lock().is_empty());
    }
}
