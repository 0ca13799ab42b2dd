//! Loopback ports for the servers that a benchmark starts.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use anyhow::{Context, Result};

/// Below the ephemeral range, so the kernel gives none to another socket before its server starts.
const RANGE: Range<u16> = 10_000..20_000;

/// Reserves a TCP port until the benchmark exits. Binding port 0 instead could return the same one twice.
///
/// As in `decree dev`, holding the UDP port of the same number keeps later calls and other runs away.
pub fn free_address() -> Result<SocketAddr> {
    let reserve = |port| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let reservation = UdpSocket::bind(address).ok()?;
        TcpListener::bind(address).ok()?;
        std::mem::forget(reservation);
        Some(address)
    };
    RANGE.into_iter().find_map(reserve).context("find a free loopback port")
}
