//! Opens TCP connections to the application.
//!
//! Many applications trust a request from 127.0.0.1. A client's request therefore comes from another loopback address, the
//! one that Istio uses.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// The application is on localhost, so a slower connect means that it is not accepting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CLIENTS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);

/// Whose requests a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Decree's own, and those of a log that records no callers.
    Sidecar,
    Client,
}

impl Origin {
    pub(crate) fn new(is_client: bool) -> Self {
        if is_client { Self::Client } else { Self::Sidecar }
    }
}

/// Fails with [`ErrorKind::TimedOut`] if the server is too busy to accept.
pub(crate) async fn connect(port: u16, origin: Origin) -> io::Result<TcpStream> {
    let timed_out =
        |_| io::Error::new(ErrorKind::TimedOut, format!("no connection within {CONNECT_TIMEOUT:?}"));
    let stream = timeout(CONNECT_TIMEOUT, dial(port, origin)).await.map_err(timed_out)??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Tries IPv4, then IPv6, because some applications listen only on IPv6.
async fn dial(port: u16, origin: Origin) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if origin == Origin::Client {
        // Otherwise each closed connection would keep its port from being reused for a minute.
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        socket.bind((CLIENTS, 0).into())?;
    }
    match socket.connect((Ipv4Addr::LOCALHOST, port).into()).await {
        Err(refused) if refused.kind() == ErrorKind::ConnectionRefused => {
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.map_err(|_| refused)
        }
        result => result,
    }
}
