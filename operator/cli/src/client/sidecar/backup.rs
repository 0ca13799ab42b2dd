//! Downloads an export from a sidecar, and uploads one to it.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::BytesMut;
use decree_sidecar::backup::{Request, Summary};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{Connection, full, no_response, read, status_code};
use crate::util::progress::Progress;

/// How long a transfer may stand still. The sidecar sends nothing while it fetches a large snapshot.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to repeat an export that the sidecar cannot start yet, and how often.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const CHUNK_BYTES: usize = 256 << 10;

/// An export that the sidecar has started to send.
pub(crate) struct Download(Incoming);

impl Connection {
    pub(crate) async fn export(mut self, request: &Request) -> Result<Download> {
        let head = http::Request::post("/v1/export").header(CONTENT_TYPE, "application/json");
        let response = timeout(IDLE_TIMEOUT, self.exchange(head, full(serde_json::to_vec(request)?))).await;
        Ok(Download(response.map_err(|_| no_response(IDLE_TIMEOUT))??.into_body()))
    }

    /// Uploads an export once. Returns when all of it is in the log. Another attempt resumes an interrupted one.
    pub(crate) async fn import(mut self, file: &Path) -> Result<Summary> {
        let file = File::open(file).await.with_context(|| format!("cannot read {}", file.display()))?;
        let length = file.metadata().await?.len();
        // This sender outlives the body, so that the wait for the response has a timeout too.
        let (sent, mut updates) = watch::channel(0_u64);
        let chunks = futures::stream::try_unfold((file, sent.clone()), |(mut file, sent)| async move {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            let count = file.read_buf(&mut chunk).await?;
            sent.send_modify(|bytes| *bytes += count as u64);
            Ok::<_, io::Error>((count > 0).then(|| (Frame::data(chunk.freeze()), (file, sent))))
        });
        let head = http::Request::put("/v1/import")
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, length);
        let stalled = async {
            let mut progress = Progress::new("Uploading", Some(length));
            while let Ok(Ok(())) = timeout(IDLE_TIMEOUT, updates.changed()).await {
                progress.set(*updates.borrow());
            }
        };
        let response = tokio::select! {
            response = self.exchange(head, StreamBody::new(chunks).boxed_unsync()) => response?,
            () = stalled => return Err(no_response(IDLE_TIMEOUT)),
        };
        serde_json::from_slice(&read(response).await?).context("cannot parse the response to the import")
    }
}

impl Download {
    /// Repeats `attempt` for a while, as long as a sidecar asks for that.
    pub(crate) async fn start(mut attempt: impl AsyncFnMut() -> Result<Self>) -> Result<Self> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match Box::pin(attempt()).await {
                Err(error) if matches!(status_code(&error), Some(429 | 503)) && Instant::now() < deadline => {
                    sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Copies the export to `out`, which may block.
    pub(crate) async fn copy_to(self, mut out: impl Write + Send + 'static) -> Result<()> {
        let runtime = Handle::current();
        let Self(mut body) = self;
        let copy = move || -> Result<()> {
            loop {
                let frame = runtime.block_on(async { timeout(IDLE_TIMEOUT, body.frame()).await });
                let Some(frame) = frame.map_err(|_| no_response(IDLE_TIMEOUT))? else { return Ok(()) };
                if let Ok(data) = frame.context("the connection to the sidecar broke")?.into_data() {
                    out.write_all(&data)?;
                }
            }
        };
        tokio::task::spawn_blocking(copy).await?
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn a_refusal_is_reported_although_the_rest_of_the_upload_cannot_be_sent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, vec![0; 4 * CHUNK_BYTES]).unwrap();
        let (client, mut server) = tokio::io::duplex(1024);
        let refuse = async move {
            server.read_exact(&mut [0; 512]).await.unwrap();
            server
                .write_all(b"HTTP/1.1 409 Conflict\r\ncontent-length: 15\r\n\r\n{\"detail\":\"no\"}")
                .await
                .unwrap();
        };
        let connection = Connection::over(client).await.unwrap();
        let error = tokio::join!(connection.import(file.path()), refuse).0.unwrap_err();
        assert_eq!((status_code(&error), error.to_string()), (Some(409), "no".to_owned()));
    }
}
