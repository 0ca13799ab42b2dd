//! The sidecar's exec startup probe. An HTTP probe would not work in a service mesh, which routes the
//! kubelet's requests through a proxy that may start only after this container.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Must be less than the probe's `timeoutSeconds`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(20);

const OK: &[u8; 12] = b"HTTP/1.1 200";

/// Waits until `/livez` at `address` returns 200. Uses blocking I/O, since one request does not justify a
/// runtime.
///
/// # Errors
/// Fails on a timeout, an I/O error or any other status.
pub fn wait_alive(address: SocketAddr) -> Result<()> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    loop {
        match get_livez(address) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused && Instant::now() < deadline => {
                sleep(RETRY_DELAY)
            }
            result => return result,
        }
    }
}

fn get_livez(address: SocketAddr) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, PROBE_TIMEOUT)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"GET /livez HTTP/1.1\r\nhost: decree\r\nconnection: close\r\n\r\n")?;
    let mut response = [0; OK.len()];
    stream.read_exact(&mut response)?;
    if &response == OK { Ok(()) } else { Err(Error::other("/livez did not return 200")) }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_probe_waits_for_the_listener_and_fails_on_an_error_status() {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let probes = std::thread::spawn(move || (wait_alive(address), wait_alive(address)));
        sleep(5 * RETRY_DELAY);
        let listener = TcpListener::bind(address).unwrap();
        for response in ["HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 503 Service Unavailable\r\n\r\n"] {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 20];
            stream.read_exact(&mut request).unwrap();
            assert_eq!(&request, b"GET /livez HTTP/1.1\r");
            stream.write_all(response.as_bytes()).unwrap();
        }
        let (first, second) = probes.join().unwrap();
        first.unwrap();
        second.unwrap_err();
    }
}
