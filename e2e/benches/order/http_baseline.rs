//! Minimal HTTP-to-Kafka proxy: produces each request with librdkafka and responds once it is durable.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rdkafka::producer::{FutureProducer, FutureRecord};
use tokio::net::TcpListener;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// Listens on an ephemeral port until the process exits, and appends requests to `topic`.
pub(crate) async fn start(producer: FutureProducer, topic: &str) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let topic = topic.to_owned();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let producer = producer.clone();
            let topic = topic.clone();
            tokio::spawn(async move {
                let service = service_fn(|request| append(request, &producer, &topic));
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await
            });
        }
    });
    Ok(address)
}

async fn append(
    request: Request<Incoming>,
    producer: &FutureProducer,
    topic: &str,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = match request.into_body().collect().await {
        Ok(body) => {
            let payload = body.to_bytes();
            let record = FutureRecord::<(), _>::to(topic).partition(0).payload(&*payload);
            let sent = producer.send(record, QUEUE_TIMEOUT).await;
            if sent.is_ok() { StatusCode::ACCEPTED } else { StatusCode::SERVICE_UNAVAILABLE }
        }
        Err(_) => StatusCode::BAD_REQUEST,
    };
    Ok(response)
}
