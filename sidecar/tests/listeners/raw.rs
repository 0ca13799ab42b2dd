//! Raw socket helpers for sending what no HTTP client would.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than any limit that a test sets.
const LIMIT: Duration = Duration::from_secs(60);

/// Connects to a listener by its base URL.
pub(crate) async fn connect(base_url: &str) -> TcpStream {
    TcpStream::connect(base_url.strip_prefix("http://").unwrap()).await.unwrap()
}

/// Sends `bytes` and reads until the server closes the connection. Write errors are ignored.
pub(crate) async fn exchange(base_url: &str, bytes: &[u8]) -> String {
    let (mut read, mut write) = connect(base_url).await.into_split();
    let bytes = bytes.to_vec();
    // Keep the write half open, because the server treats closing it as a disconnect.
    let writer = tokio::spawn(async move { write.write_all(&bytes).await.map(|()| write) });
    let mut response = Vec::new();
    // A reset after the response does not discard what was already read.
    let _ = timeout(LIMIT, read.read_to_end(&mut response))
        .await
        .expect("the server closes the connection in time");
    writer.abort();
    String::from_utf8_lossy(&response).into_owned()
}

/// Sends the whole request before reading the response, as most clients do.
pub(crate) async fn send_first(base_url: &str, bytes: &[u8]) -> String {
    let mut stream = connect(base_url).await;
    let sent = timeout(LIMIT, stream.write_all(bytes)).await.expect("the server reads the request in time");
    sent.expect("the server reads the whole request");
    read_until(&mut stream, "}").await
}

/// Reads until `text` arrives or the other side closes the connection.
pub(crate) async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut all = Vec::new();
    let read = async {
        let mut buffer = [0; 4096];
        while !String::from_utf8_lossy(&all).contains(text) {
            match stream.read(&mut buffer).await {
                Ok(0) | Err(_) => break,
                Ok(n) => all.extend_from_slice(&buffer[..n]),
            }
        }
    };
    timeout(LIMIT, read).await.expect("the server responds in time");
    String::from_utf8_lossy(&all).into_owned()
}

/// Whether the other side closes the connection in time without sending anything.
pub(crate) async fn closes(stream: &mut TcpStream) -> bool {
    let mut received = Vec::new();
    let result = timeout(LIMIT, stream.read_to_end(&mut received)).await;
    result.is_ok() && received.is_empty()
}

/// This process's resident memory in MiB.
pub(crate) fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}
