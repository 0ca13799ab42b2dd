//! Converts an HTTP response to an outcome: end-to-end headers and a size-limited body.

use std::collections::HashSet;

use bytes::Bytes;
use decree_wire::attributes::header::{ABORTED, STREAM_STOPPED};
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::Body;
use sha2::{Digest, Sha256};

use crate::app::{Omitted, request_summary};
use crate::util::buffer::{Buffer, BufferPool, BufferedBytes};

/// Largest body that is stored. A larger one is reduced to its length and hash, identically on every agent.
pub(super) const BODY_LIMIT: usize = 8 << 20;

/// Hop-by-hop headers (RFC 9110, section 7.6.1), plus `content-length`, which the forwarder recomputes.
pub(super) const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "content-length",
];

/// Returns the end-to-end headers, in order.
pub(super) fn end_to_end(headers: &HeaderMap) -> Vec<(String, Bytes)> {
    let listed: HashSet<String> = headers
        .get_all("connection")
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(',').map(|name| name.trim().to_ascii_lowercase()))
        .collect();
    headers
        .iter()
        .filter(|(name, _)| {
            *name != STREAM_STOPPED && *name != ABORTED && !request_summary::is_summary(name.as_str())
        })
        .filter(|(name, _)| !HOP_BY_HOP.contains(&name.as_str()) && !listed.contains(name.as_str()))
        .map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())))
        .collect()
}

/// Collects a body, or only its length and hash if it exceeds [`BODY_LIMIT`].
#[derive(Debug)]
pub(super) struct Collector {
    buffer: Buffer,
    omitted: Option<(u64, Sha256)>,
}

impl Collector {
    pub(super) fn new(buffers: &BufferPool) -> Self {
        Self { buffer: buffers.buffer(), omitted: None }
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        if let Some((bytes, hash)) = &mut self.omitted {
            *bytes += data.len() as u64;
            hash.update(data);
        } else if self.buffer.len() + data.len() > BODY_LIMIT {
            let buffer = self.buffer.take();
            let hash = Sha256::new().chain_update(&buffer[..]).chain_update(data);
            self.omitted = Some(((buffer.len() + data.len()) as u64, hash));
        } else {
            self.buffer.push(data);
        }
    }

    /// The body so far, unless it has exceeded the limit.
    pub(super) fn buffer(&self) -> Option<&[u8]> {
        self.omitted.is_none().then_some(&self.buffer[..])
    }

    pub(super) fn finish(self) -> (BufferedBytes, Option<Omitted>) {
        (
            self.buffer.freeze(),
            self.omitted.map(|(bytes, hash)| Omitted { bytes, sha256: hash.finalize().into() }),
        )
    }
}

/// Reads the whole body. Returns it, or its length and hash if it exceeds [`BODY_LIMIT`].
pub(super) async fn body<B>(
    mut body: B,
    buffers: &BufferPool,
) -> Result<(BufferedBytes, Option<Omitted>), B::Error>
where
    B: Body<Data = Bytes> + Unpin,
{
    let mut out = Collector::new(buffers);
    if let Some(length) = body.size_hint().exact().filter(|length| *length <= BODY_LIMIT as u64) {
        out.buffer.reserve(length as usize);
    }
    while let Some(frame) = body.frame().await {
        frame?.data_ref().inspect(|data| out.push(data));
    }
    Ok(out.finish())
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[test]
    fn hop_by_hop_headers_are_removed() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "close, X-Own"),
            ("x-own", "1"),
            ("content-length", "3"),
            ("transfer-encoding", "chunked"),
            ("content-type", "a/b"),
            ("set-cookie", "a"),
        ] {
            headers.append(name, value.parse().unwrap());
        }
        headers.append("set-cookie", "b".parse().unwrap());
        let names: Vec<_> = end_to_end(&headers).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["content-type", "set-cookie", "set-cookie"]);
    }

    #[tokio::test]
    async fn an_oversized_body_is_replaced_by_its_length_and_hash() {
        let buffers = BufferPool::default();
        let small = Bytes::from(vec![1; BODY_LIMIT]);
        assert_eq!(body(Full::new(small.clone()), &buffers).await.unwrap(), (small.into(), None));
        let large = Bytes::from(vec![1; BODY_LIMIT + 1]);
        let sha256 = Sha256::digest(&large).into();
        let omitted = Omitted { bytes: BODY_LIMIT as u64 + 1, sha256 };
        assert_eq!(
            body(Full::new(large), &buffers).await.unwrap(),
            (BufferedBytes::default(), Some(omitted))
        );
    }
}
