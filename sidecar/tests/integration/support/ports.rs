//! Loopback ports for tests that run in parallel.
//!
//! While another test starts a process, the child holds a copy of every socket until it calls exec. A listener can
//! therefore outlive its drop for a moment.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;
use tokio::net::TcpSocket;

use crate::wait::until_some;

/// Below the ephemeral ports, those of `decree dev` and those of the test brokers.
const PORTS: Range<u16> = 11_000..19_000;
/// The tests of the `decree` command lock the same blocks, and may run at the same time.
const BLOCK_SIZE: u16 = 200;

/// Listens on `port`, after waiting for an earlier listener to release it.
pub(crate) fn listen(port: u16) -> TcpListener {
    until_some(&format!("port {port} is free"), || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok())
}

/// Like [`listen`], for the current Tokio runtime.
pub(crate) fn listen_async(port: u16) -> tokio::net::TcpListener {
    let listener = listen(port);
    listener.set_nonblocking(true).unwrap();
    listener.try_into().unwrap()
}

/// Returns an unused port for a server that starts later or restarts. No other test gets it, in this process or another.
pub(crate) fn free_port() -> u16 {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { locks: Vec::new(), unused: 0..0 });
    let mut reserved = RESERVED.lock();
    loop {
        match reserved.unused.next() {
            Some(port) if is_free(port) => return port,
            Some(_) => {}
            None => reserved.add_block(),
        }
    }
}

/// The blocks of ports that belong to this process.
struct Reserved {
    /// A UDP socket on a block's first port locks it until the process exits, and does not affect TCP.
    locks: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl Reserved {
    fn add_block(&mut self) {
        let mut blocks: Vec<u16> = PORTS.step_by(BLOCK_SIZE.into()).collect();
        // The first free block would be that of the test that has just ended, whose children may still be exiting.
        let start = std::process::id() as usize % blocks.len();
        blocks.rotate_left(start);
        for first in blocks {
            if let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
                self.locks.push(lock);
                self.unused = first..first + BLOCK_SIZE;
                return;
            }
        }
        panic!("all ports in {PORTS:?} are reserved");
    }
}

/// Binds without listening, so that a copy of the socket in a child process blocks no listener.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}
