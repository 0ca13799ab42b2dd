//! A TCP relay on loopback that delays all bytes, like the network between two zones.
//!
//! It uses threads, because tokio's timers would round each delay up to the next millisecond.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

const CHUNK_BYTES: usize = 64 << 10;
const MAX_CHUNKS: usize = 1024;

/// Returns an address that reaches `server` with this round trip, until the benchmark exits. For zero, that is `server`.
pub fn delayed(server: SocketAddr, round_trip: Duration) -> Result<SocketAddr> {
    if round_trip.is_zero() {
        return Ok(server);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // The client sees a closed connection if the server is not listening yet.
            let _ = connect(client, server, round_trip / 2);
        }
    });
    Ok(address)
}

fn connect(client: TcpStream, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    copy(client.try_clone()?, server.try_clone()?, delay)?;
    copy(server, client, delay)
}

fn copy(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = sync_channel(MAX_CHUNKS);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
