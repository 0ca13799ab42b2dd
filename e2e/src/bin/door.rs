//! HTTP `CONNECT` proxy on port 3128. It runs in a pod so that clients outside the cluster can reach pods and
//! Services.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

const PORT: u16 = 3128;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_HEAD_BYTES: usize = 8 << 10;

fn main() -> Result<()> {
    // PID 1 in a container has no default SIGTERM action, so it needs a handler to exit.
    let always = Arc::new(AtomicBool::new(true));
    signal_hook::flag::register_conditional_shutdown(signal_hook::consts::SIGTERM, 0, always)
        .context("listen for SIGTERM")?;
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).context("listen")?;
    for client in listener.incoming() {
        let client = client.context("accept a client")?;
        std::thread::spawn(move || {
            if let Err(error) = serve(client) {
                eprintln!("{error:#}");
            }
        });
    }
    Ok(())
}

fn serve(mut client: TcpStream) -> Result<()> {
    let Some(target) = target(&mut client)? else { return Ok(()) };
    let server = match connect(&target) {
        Ok(server) => server,
        Err(error) => {
            client.write_all(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n")?;
            return Err(error);
        }
    };
    client.write_all(b"HTTP/1.1 200 Connected\r\n\r\n")?;
    let client_reads = client.try_clone()?;
    let server_writes = server.try_clone()?;
    let up = std::thread::spawn(move || copy(client_reads, server_writes));
    copy(server, client);
    let _ = up.join();
    Ok(())
}

/// Reads the `CONNECT` target. Returns `None` if the client closes first, as a TCP probe does.
fn target(client: &mut TcpStream) -> Result<Option<String>> {
    client.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") {
        ensure!(head.len() < MAX_HEAD_BYTES, "request headers are too long");
        if client.read(&mut byte).context("read request headers")? == 0 {
            return Ok(None);
        }
        head.push(byte[0]);
    }
    client.set_read_timeout(None)?;
    let head = String::from_utf8_lossy(&head);
    let mut words = head.split_whitespace();
    ensure!(words.next() == Some("CONNECT"), "not a CONNECT: {:?}", head.lines().next());
    Ok(words.next().map(str::to_owned))
}

fn connect(target: &str) -> Result<TcpStream> {
    let mut addresses = target.to_socket_addrs().with_context(|| format!("look up {target}"))?;
    let address = addresses.next().with_context(|| format!("find an address of {target}"))?;
    TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).with_context(|| format!("connect to {target}"))
}

/// Copies one direction until EOF, then half-closes. An error closes both directions.
fn copy(mut from: TcpStream, mut to: TcpStream) {
    if std::io::copy(&mut from, &mut to).is_ok() {
        let _ = to.shutdown(Shutdown::Write);
    } else {
        let _ = to.shutdown(Shutdown::Both);
        let _ = from.shutdown(Shutdown::Both);
    }
}
