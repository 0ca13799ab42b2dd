//! Gives each test its own range of ports.
//!
//! A state directory needs the same peer ports in every run, and nothing reserves them between two runs. With one range
//! for all, another test could take one in that time.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::process::Command;

/// Below the default range of `decree dev`.
const ALL_PORTS: Range<u16> = 10_000..20_000;
/// The sidecar's tests lock the same ranges, and may run at the same time.
const PORTS_PER_TEST: u16 = 200;

thread_local! {
    /// Bound to the first port of this test's range, which keeps other threads and processes out of it.
    static CLAIM: UdpSocket = claim_range();
}

fn claim_range() -> UdpSocket {
    let bind = |port: u16| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok();
    ALL_PORTS.step_by(PORTS_PER_TEST.into()).find_map(bind).expect("fewer tests run than there are ranges")
}

/// Makes any `decree` that `command` starts choose its ports from this test's range.
pub(crate) fn with_test_ports(command: &mut Command) -> &mut Command {
    let first = CLAIM.with(|claim| claim.local_addr().unwrap().port());
    command.env("DECREE_TEST_PORTS", format!("{first}..{}", first + PORTS_PER_TEST))
}
