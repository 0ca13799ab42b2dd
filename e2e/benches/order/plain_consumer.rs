//! What replaces a sidecar in the baseline: a consumer that posts each record to an application, in order.
//!
//! It keeps no journal, digest or outcomes, and neither deduplicates nor commits offsets.

use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_bench::http::HttpConnection;
use decree_bench::receiver::BATCH;
use decree_wire::document::batch::BatchLimits;
use hyper::Request;
use rdkafka::Message;
use rdkafka::consumer::StreamConsumer;
use serde::Serialize;

#[derive(Serialize)]
struct Event {
    specversion: &'static str,
    id: String,
    source: &'static str,
    r#type: &'static str,
    data_base64: String,
}

impl Event {
    fn of(record: &impl Message) -> Self {
        let data_base64 = BASE64_STANDARD.encode(record.payload().unwrap_or_default());
        Self {
            specversion: "1.0",
            id: record.offset().to_string(),
            source: "bench",
            r#type: "bench",
            data_base64,
        }
    }
}

/// Runs until the process exits. Like a replica, it has its own thread.
pub(crate) fn start(consumer: StreamConsumer, application: SocketAddr, has_batches: bool) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("plain-consumer".into()).spawn(move || {
        if let Err(error) = runtime.block_on(forward(&consumer, application, has_batches)) {
            eprintln!("a plain consumer failed: {error:#}");
        }
    })?;
    Ok(())
}

async fn forward(consumer: &StreamConsumer, application: SocketAddr, has_batches: bool) -> Result<()> {
    let mut connection = HttpConnection::connect(application).await?;
    loop {
        let record = consumer.recv().await?;
        let request = Request::post("/").header("host", "bench");
        let request = if has_batches {
            let events = fill_batch(Event::of(&record), consumer)?;
            request.header("content-type", BATCH).body(serde_json::to_vec(&events)?.into())?
        } else {
            request
                .header("ce-id", record.offset())
                .body(record.payload().unwrap_or_default().to_vec().into())?
        };
        let status = connection.send(request).await?;
        ensure!(status == 200, "the application returned status {status}");
    }
}

/// Adds the records that have already arrived, up to the sidecar's default limit.
fn fill_batch(first: Event, consumer: &StreamConsumer) -> Result<Vec<Event>> {
    let mut events = vec![first];
    while events.len() < BatchLimits::default().max_commands {
        let Poll::Ready(record) = pin!(consumer.recv()).poll(&mut Context::from_waker(Waker::noop())) else {
            break;
        };
        events.push(Event::of(&record?));
    }
    Ok(events)
}
