//! Lists the sockets listening on a port through netlink `sock_diag`, which needs no privileges.

use std::collections::BTreeSet;
use std::io;

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use procfs::net::{self, TcpNetEntry, TcpState};
use procfs::{ProcError, ProcResult};

use super::Error;

/// The kernel fits its responses to a reader's buffer of at least this size.
const BUFFER: usize = 8 << 10;

/// The inodes of the TCP sockets that listen on `port` in this network namespace, on any address of both families.
///
/// Falls back to `/proc/net/tcp` and `tcp6` where `sock_diag` is unavailable, as in gVisor. That takes
/// milliseconds.
///
/// # Errors
/// Returns the netlink error if both methods fail.
pub fn inodes(port: u16) -> Result<BTreeSet<u32>, Error> {
    from_netlink(port).or_else(|error| from_procfs(port).map_err(|_| error))
}

fn from_procfs(port: u16) -> ProcResult<BTreeSet<u32>> {
    let ipv6 = match net::tcp6() {
        Err(ProcError::NotFound(_)) => Vec::new(), // a machine without IPv6
        listed => listed?,
    };
    let listens = |entry: &TcpNetEntry| entry.state == TcpState::Listen && entry.local_address.port() == port;
    let listeners = net::tcp()?.into_iter().chain(ipv6).filter(listens);
    listeners.map(|entry| u32::try_from(entry.inode).map_err(|e| ProcError::Other(e.to_string()))).collect()
}

fn from_netlink(port: u16) -> Result<BTreeSet<u32>, Error> {
    let error = |detail: String| Error::Listeners { port, detail };
    let mut inodes = BTreeSet::new();
    let mut buffer = [0; BUFFER];
    let socket = open().map_err(|e| error(e.to_string()))?;
    for family in [AF_INET, AF_INET6] {
        send_request(&socket, family, port).map_err(|e| error(e.to_string()))?;
        // The kernel queues each response before the preceding call returns, so this never has to wait.
        while collect(&socket, &mut buffer, port, &mut inodes).map_err(error)? {}
    }
    Ok(inodes)
}

/// The socket needs no `bind` or `connect`: its first request binds it, and goes to the kernel.
fn open() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.set_non_blocking(true)?;
    Ok(socket)
}

fn send_request(socket: &Socket, family: u8, port: u16) -> io::Result<()> {
    let socket_id = if family == AF_INET { SocketId::new_v4() } else { SocketId::new_v6() };
    let request = InetRequest {
        family,
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::LISTEN,
        socket_id: SocketId { source_port: port, ..socket_id },
    };
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    Ok(())
}

/// Reads one response. Returns `false` after the last one.
fn collect(
    socket: &Socket,
    buffer: &mut [u8],
    port: u16,
    inodes: &mut BTreeSet<u32>,
) -> Result<bool, String> {
    let size = socket.recv(&mut &mut buffer[..], 0).map_err(|e| e.to_string())?;
    let mut rest = buffer.get(..size).unwrap_or_default();
    while !rest.is_empty() {
        let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(|e| e.to_string())?;
        match message.payload {
            // A kernel that supports `sock_diag`, but not for TCP, reports the error here.
            NetlinkPayload::Done(done) if done.code != 0 => {
                return Err(std::io::Error::from_raw_os_error(done.code.saturating_neg()).to_string());
            }
            NetlinkPayload::Done(_) => return Ok(false),
            NetlinkPayload::Error(error) => return Err(error.to_string()),
            NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response))
                if response.header.socket_id.source_port == port =>
            {
                inodes.insert(response.header.inode);
            }
            _ => {}
        }
        // Messages are padded to four bytes. A zero length would loop forever.
        let length = (message.header.length as usize).next_multiple_of(4).max(4);
        rest = rest.get(length..).unwrap_or_default();
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_new_listener_on_the_same_port_has_a_different_inode() {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let one = inodes(port).unwrap();
        assert_eq!(one.len(), 1);
        assert_eq!(inodes(port).unwrap(), one);
        assert_eq!(from_procfs(port).unwrap(), one);
        drop(first);
        assert_eq!(inodes(port).unwrap(), BTreeSet::new());
        let _second = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let two = inodes(port).unwrap();
        assert_eq!(two.len(), 1);
        assert_ne!(one, two);
    }

    #[test]
    #[ignore = "needs IPv6: cargo verify"]
    fn ipv4_and_ipv6_listeners_are_listed_but_connections_are_not() {
        let listener = TcpListener::bind("[::1]:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let _client = std::net::TcpStream::connect(("::1", port)).unwrap();
        let _server = listener.accept().unwrap();
        assert_eq!(inodes(port).unwrap().len(), 1);
        let _other = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert_eq!(inodes(port).unwrap().len(), 2);
        assert_eq!(from_procfs(port).unwrap(), inodes(port).unwrap());
    }
}
