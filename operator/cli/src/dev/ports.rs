//! Reserves loopback ports, so that they stay free while a process starts or restarts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Below Linux's ephemeral range, from which any outgoing connection could take a port.
const RANGE: Range<u16> = 20_000..32_000;
/// Replaces [`RANGE`] with `START..END`, so that parallel tests do not take the peer ports of a stopped run.
const RANGE_VARIABLE: &str = "DECREE_TEST_PORTS";
const ATTEMPTS: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The TCP ports of this run. It holds the UDP port of the same number, which keeps other runs away without
/// blocking its own processes.
#[derive(Debug, Default)]
pub(super) struct Ports(BTreeMap<u16, UdpSocket>);

impl Ports {
    /// Reserves this port, unless this run already has it.
    pub(super) fn keep(&mut self, port: u16) -> std::io::Result<SocketAddr> {
        let address = (Ipv4Addr::LOCALHOST, port).into();
        if let Entry::Vacant(entry) = self.0.entry(port) {
            let claim = UdpSocket::bind(address)?;
            TcpListener::bind(address)?;
            entry.insert(claim);
        }
        Ok(address)
    }

    /// Reserves another free port.
    pub(super) fn choose(&mut self) -> Result<SocketAddr> {
        let range = test_range().unwrap_or(RANGE);
        let random = || range.start + uuid::Uuid::new_v4().as_u128() as u16 % (range.end - range.start);
        let mut candidates = std::iter::repeat_with(random).take(ATTEMPTS);
        let found =
            candidates.find_map(|port| if self.0.contains_key(&port) { None } else { self.keep(port).ok() });
        found.with_context(|| format!("cannot find a free port between {} and {}", range.start, range.end))
    }
}

fn test_range() -> Option<Range<u16>> {
    let value = std::env::var(RANGE_VARIABLE).ok()?;
    let (start, end) = value.split_once("..")?;
    let start: u16 = start.parse().ok()?;
    let end: u16 = end.parse().ok()?;
    (start < end).then_some(start..end)
}

/// Waits until a process accepts connections on one of the addresses. The caller limits the time.
pub(super) async fn listening(addresses: &[SocketAddr]) {
    while TcpStream::connect(addresses).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_nothing_listens_on_yet_is_not_given_to_another_run() {
        let mut first = Ports::default();
        let mut other = Ports::default();
        let address = first.choose().unwrap();
        assert!(other.keep(address.port()).is_err());
        assert!(TcpListener::bind(address).is_ok());
        drop(first);
        assert_eq!(other.keep(address.port()).unwrap(), address);
    }
}
