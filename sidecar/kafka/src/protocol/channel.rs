//! Length-prefixed requests and responses on one stream, one request at a time.

use kafka_protocol::messages::RequestHeader;
use kafka_protocol::protocol::{Encodable, StrBytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::decoder::Decoder;
use super::failure::Failure;
use super::request::Request;

/// Maximum response size. Enough for the quotas of about 60,000 clients.
const MAX_RESPONSE_BYTES: u32 = 8 << 20;

/// A TCP or TLS stream.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection to one broker. The caller is responsible for timeouts.
pub(crate) struct Channel {
    stream: Box<dyn Stream>,
    client_id: StrBytes,
    correlation_id: i32,
}

impl Channel {
    pub(crate) fn new(stream: impl Stream + 'static, client_id: &str) -> Self {
        Self { stream: Box::new(stream), client_id: client_id.to_owned().into(), correlation_id: 0 }
    }

    /// Sends a request and returns the response body.
    pub(crate) async fn call<R: Request>(&mut self, request: &R) -> Result<Decoder, Failure> {
        self.correlation_id += 1;
        let frame = self.encode(request)?;
        self.stream.write_all(&frame).await?;
        self.stream.flush().await?;

        let size = self.stream.read_u32().await?;
        if size > MAX_RESPONSE_BYTES {
            return Err(Failure::Other(format!(
                "the response exceeds {MAX_RESPONSE_BYTES} bytes, or the listener uses another protocol"
            )));
        }
        let mut response = vec![0; size as usize];
        self.stream.read_exact(&mut response).await?;
        let mut response = Decoder::new(response);
        if response.i32()? != self.correlation_id {
            return Err(Failure::malformed("wrong correlation ID"));
        }
        Ok(response)
    }

    fn encode<R: Request>(&self, request: &R) -> Result<Vec<u8>, Failure> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY as i16)
            .with_request_api_version(R::VERSION)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let mut message = Vec::new();
        header
            .encode(&mut message, R::header_version(R::VERSION))
            .and_then(|()| request.encode(&mut message, R::VERSION))
            .map_err(|error| Failure::Invalid(format!("cannot encode the request: {error}")))?;
        let size =
            i32::try_from(message.len()).map_err(|_| Failure::Invalid("the request is too large".into()))?;
        Ok([&size.to_be_bytes()[..], &message].concat())
    }
}
