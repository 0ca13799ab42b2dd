//! Lets clients reconnect through the brokers that they knew before an outage.
//!
//! Once all brokers are down, librdkafka forgets them and tries only the bootstrap servers. That finds brokers that have
//! moved. But if the only bootstrap server stays down, it finds none. Each client therefore adds the last known brokers to
//! its bootstrap servers at an outage.
//!
//! Clients with the same bootstrap servers share that knowledge, because a client may be replaced during the outage.
//!
//! librdkafka 2.16 can also skip that re-bootstrap. A metadata response that it handles just after the last broker went down
//! cancels it, and every later one. The client would then try only the brokers' old addresses. So if no re-bootstrap is
//! logged at an outage, the client adds its bootstrap servers again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::connection::Connection;

/// The most addresses that one client adds. librdkafka cannot remove one, and each takes a thread during an outage.
const MAX_ADDED: usize = 32;
/// How often one client may add its bootstrap servers again. librdkafka keeps a copy of the list each time.
const MAX_REPEATS: usize = 1000;
/// A re-bootstrap belongs to an outage if it is logged at most this long before or after the outage is reported.
const REBOOTSTRAP_MARGIN: Duration = Duration::from_secs(1);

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
    last_rebootstrap: Arc<Mutex<Option<Instant>>>,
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

    pub(crate) fn report_rebootstrap(&self) {
        *self.last_rebootstrap.lock() = Some(Instant::now());
    }

    /// Passes the addresses that the client lacks to `add` at each outage, separated by commas, for as long as `owner`
    /// exists. Does nothing outside a Tokio runtime.
    pub(crate) fn add_at_outages<T: Send + Sync + 'static>(
        &self,
        connection: &Connection,
        owner: &Arc<T>,
        add: fn(&T, &str),
    ) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let mut outages = self.outages.subscribe();
        let latest = self.latest.clone();
        let last_rebootstrap = self.last_rebootstrap.clone();
        let owner = Arc::downgrade(owner);
        let add = move |addresses: &str| {
            let Some(alive) = owner.upgrade() else { return };
            add(&alive, addresses);
            // This may have become the last reference, and closing a client blocks.
            drop(tokio::task::spawn_blocking(move || drop(alive)));
        };
        let bootstrap_servers = connection.brokers();
        let mut servers: BTreeSet<String> = connection.bootstrap_servers.iter().cloned().collect();
        let max_servers = servers.len() + MAX_ADDED;
        runtime.spawn(async move {
            let mut repeats = 0;
            while outages.changed().await.is_ok() {
                let reported = Instant::now();
                let mut new = latest.lock().clone();
                new.retain(|address| servers.len() < max_servers && servers.insert(address.clone()));
                if !new.is_empty() {
                    add(&new.join(","));
                }

                sleep(REBOOTSTRAP_MARGIN).await;
                let was_skipped = last_rebootstrap.lock().is_none_or(|at| at + REBOOTSTRAP_MARGIN < reported);
                if was_skipped && repeats < MAX_REPEATS {
                    repeats += 1;
                    add(&bootstrap_servers);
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

    #[tokio::test(start_paused = true)]
    async fn the_bootstrap_servers_are_added_again_only_at_an_outage_without_a_rebootstrap() {
        let connection = Connection::plain(["a:1", "b:1"], "test");
        let known = KnownBrokers::of(&connection);
        let added = Arc::new(Mutex::new(Vec::new()));
        known.add_at_outages(&connection, &added, |added, new| added.lock().push(new.to_owned()));
        list(&known, &["0/1: kafka-0:9092"]);

        known.report_rebootstrap();
        known.report_outage();
        sleep(REBOOTSTRAP_MARGIN * 2).await;
        known.report_outage();
        sleep(REBOOTSTRAP_MARGIN / 2).await;
        known.report_rebootstrap();
        sleep(REBOOTSTRAP_MARGIN * 2).await;
        assert_eq!(*added.lock(), ["kafka-0:9092"]);

        known.report_outage();
        sleep(REBOOTSTRAP_MARGIN * 2).await;
        assert_eq!(*added.lock(), ["kafka-0:9092", "a:1,b:1"]);

        for _ in 0..MAX_REPEATS {
            known.report_outage();
            sleep(REBOOTSTRAP_MARGIN * 2).await;
        }
        assert_eq!(added.lock().len(), 1 + MAX_REPEATS);
    }
}
