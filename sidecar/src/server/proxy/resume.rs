//! Leaves out the events that the client of a retry has received already, if its `Last-Event-ID` names one.
//!
//! Only the application's own `id:` fields count. Without a match, the client gets the response from its first byte.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use bytes::Bytes;
use decree_wire::attributes::header::DUPLICATE;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, header};
use tokio::time::{Instant, timeout_at};

use crate::protocol::calls::stream::{Splitter, Unit};

const LAST_EVENT_ID: &str = "last-event-id";
/// How long to wait for the event, because this pod may be behind the one that has sent it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The same while no event has had an ID.
const SHORT_SEARCH_TIMEOUT: Duration = Duration::from_millis(50);

pub(super) fn skip_received(request: &HeaderMap, mut response: Response) -> Response {
    let Some(id) = request.get(LAST_EVENT_ID).filter(|id| !id.is_empty()).cloned() else { return response };
    let headers = response.headers_mut();
    let unit =
        headers.get(header::CONTENT_TYPE).and_then(|value| Unit::of_content_type(value.to_str().ok()?));
    if unit != Some(Unit::Event)
        || !headers.contains_key(DUPLICATE)
        || headers.contains_key(header::CONTENT_ENCODING)
    {
        return response;
    }
    headers.remove(header::CONTENT_LENGTH);
    response.map(|body| {
        let unseen = async move {
            let mut body = body.into_data_stream().fuse();
            let (start, error) = search(&mut body, &id).await;
            stream::iter([Ok(start)]).chain(stream::iter(error.map(Err))).chain(body)
        };
        Body::from_stream(stream::once(unseen).flatten())
    })
}

/// Reads up to the event with `id`. Returns what it has read and must still be sent, and the body's error, if any.
async fn search(body: &mut stream::Fuse<BodyDataStream>, id: &HeaderValue) -> (Bytes, Option<axum::Error>) {
    let started = Instant::now();
    let mut limit = SHORT_SEARCH_TIMEOUT;
    let mut splitter = Splitter::new(Unit::Event);
    let mut read = Vec::new();
    loop {
        match timeout_at(started + limit, body.next()).await {
            Ok(Some(Ok(chunk))) => read.extend_from_slice(&chunk),
            Ok(Some(Err(error))) => return (read.into(), Some(error)),
            Ok(None) | Err(_) => return (read.into(), None),
        }
        while let Some(event) = splitter.next_unit(&read) {
            match event_id(&read[event.clone()]) {
                Some(found) if found == id.as_bytes() => return (read.split_off(event.end).into(), None),
                Some(_) => limit = SEARCH_TIMEOUT,
                None => {}
            }
        }
    }
}

fn event_id(event: &[u8]) -> Option<&[u8]> {
    event.rsplit(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"id:")).map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    const EVENTS: [&str; 3] = ["id: 1\ndata: a\n\n", "data: id: 3\r\nid:2\r\n\r\n", "data: c\n\n"];

    /// The events arrive half a second apart, except for the first.
    async fn resumed(id: &'static str, is_duplicate: bool) -> Bytes {
        let events = stream::iter(EVENTS).enumerate().then(async |(index, event)| {
            tokio::time::sleep(Duration::from_millis(if index == 0 { 0 } else { 500 })).await;
            Ok::<_, Infallible>(event)
        });
        let mut response = Response::new(Body::from_stream(events));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        if is_duplicate {
            response.headers_mut().insert(DUPLICATE, HeaderValue::from_static("true"));
        }
        let mut request = HeaderMap::new();
        request.insert(LAST_EVENT_ID, HeaderValue::from_static(id));
        axum::body::to_bytes(skip_received(&request, response).into_body(), 1000).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_retry_that_names_an_events_id_skips_events() {
        for (id, is_duplicate, first) in [("1", true, 1), ("2", true, 2), ("3", true, 0), ("1", false, 0)] {
            assert_eq!(resumed(id, is_duplicate).await, EVENTS[first..].concat(), "{id}");
        }
    }
}
