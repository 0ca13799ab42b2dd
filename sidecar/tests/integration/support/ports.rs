//! Loopback ports for tests that run in parallel.
//!
//! While another test starts a process, the child holds a copy of every socket until it calls exec. A listener can
//! therefore outlive its drop for a moment.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

use tokio::net::TcpSocket;

use crate::wait::until_some;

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

/// Returns an unused port for a process that starts later, and never the same one twice. It is below the
/// ephemeral range, so that it is still free when the process restarts.
pub(crate) fn free_port() -> u16 {
    static NEXT: LazyLock<AtomicU16> = LazyLock::new(|| AtomicU16::new(std::process::id() as u16));
    // A socket that is only bound blocks no listener.
    let is_free = |port: &u16| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, *port).into()).is_ok()
    };
    std::iter::repeat_with(|| 20_000 + NEXT.fetch_add(1, Ordering::SeqCst) % 10_000).find(is_free).unwrap()
}
