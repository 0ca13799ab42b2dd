//! Load shedding: returns 503 with `Retry-After` when a listener is full and no connection is idle.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::util::task::erase;

/// Maximum number of concurrent rejections. Further connections are closed without a response.
const MAX_CONCURRENT: usize = 32;
/// Timeout for sending one rejection.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

const BODY: &str = r#"{"type":"urn:decree:problem:unavailable","title":"this agent is unavailable","status":503,"detail":"this port has reached its connection limit; try again in a moment"}"#;

/// Sends the 503 response from a background task.
pub(super) fn reject<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    rejections: &mut JoinSet<()>,
    mut io: I,
) {
    if rejections.len() >= MAX_CONCURRENT {
        return;
    }
    rejections.spawn(erase(async move {
        let text = format!(
            "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/problem+json\r\nretry-after: 1\r\n\
             connection: close\r\ncontent-length: {}\r\n\r\n{BODY}",
            BODY.len()
        );
        let send = async {
            io.write_all(text.as_bytes()).await?;
            io.shutdown().await?;
            // Drain the request. Closing a socket with unread data resets it, which can discard the response.
            let mut unread = [0; 4096];
            while io.read(&mut unread).await? > 0 {}
            std::io::Result::Ok(())
        };
        // Close the connection even if the client does not read the response.
        let _ = timeout(SEND_TIMEOUT, send).await;
    }));
}
