//! Calls the application's endpoints that export and import its whole state.

use std::io::{Read, Write};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use decree_wire::attributes::header::HOOK;
use decree_wire::hook::Capability;
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::ClassSettings;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::connection::describe;
use super::hook::{HookClient, sensitive};
use super::settings::Settings;
use crate::app::loopback::{self, Origin};

/// Timeout for importing a state, which is far slower than a command.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const CHUNK_BYTES: u64 = 64 << 10;

/// A connection for one export or import. It never reconnects, so it reaches only one application instance.
#[derive(Debug)]
pub(crate) struct StateConnection {
    sender: SendRequest<Body>,
    settings: Settings,
    hook_token: Option<HeaderValue>,
    replay_header: Option<HeaderValue>,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

/// What describes an exported state.
#[derive(Clone, Debug)]
pub(crate) struct StateHeaders {
    pub(crate) content_type: Option<String>,
    pub(crate) length: u64,
    /// For an import, the result of [`load_instruction`].
    pub(crate) hook: Option<HeaderValue>,
}

/// The `decree-hook` header, without its token, for loading the snapshot at `position`. `None` before generator 4.
///
/// With the real clock, rows that the application timestamps while it loads would sort after those of replayed commands.
pub(crate) fn load_instruction(
    class: &ClassSettings,
    position: Position,
    log_time: i64,
) -> Option<HeaderValue> {
    let hook = class.extensions.deterministic.as_ref()?;
    if !Capability::SidecarClock.is_in(hook.generator) {
        return None;
    }
    let entropy = hook.key.as_ref()?.entropy(&Incarnation("snapshot load".into()), position);
    // The next command may have the snapshot's log time.
    let time = log_time.max(1) - 1;
    // Like a command's, its handler may go on after the response.
    let handler = if Capability::Handlers.is_in(hook.generator) { " - load * release" } else { "" };
    sensitive(format!("{} load {time} {entropy}{handler}", hook.generator))
}

fn status_message(status: StatusCode) -> String {
    format!("the application responded with status {}", status.as_u16())
}

/// Whether an error of [`StateConnection::save`] is how servers respond to a route that they do not have.
pub(crate) fn is_missing_route(error: &str) -> bool {
    let statuses = [StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED, StatusCode::NOT_IMPLEMENTED];
    statuses.into_iter().any(|status| error.ends_with(&status_message(status)))
}

impl StateConnection {
    pub(super) async fn open(settings: Settings, hook: &HookClient) -> Result<Self, String> {
        let failed = |error: &dyn std::fmt::Display| format!("cannot connect to the application: {error}");
        let stream =
            loopback::connect(settings.port, Origin::Sidecar).await.map_err(|error| failed(&error))?;
        let (sender, driver) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
        Ok(Self {
            sender,
            settings,
            hook_token: hook.token(),
            replay_header: hook.replay_header(),
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }

    /// Streams the response to `GET path` into `out`. Fails if the application pauses for `overdueAfter`.
    pub(crate) async fn save(mut self, path: &str, out: &mut impl Write) -> Result<StateHeaders, String> {
        let limit = self.settings.overdue_after;
        let failed = |why: String| format!("GET {path} failed: {why}");
        let mut request = self.request(Method::GET, path);
        if let Some(value) = self.replay_header.take() {
            request = request.header(HOOK, value);
        }
        let request = request.body(Body::empty());
        let (head, mut body) = self.send(request, limit).await.map_err(failed)?.into_parts();
        // Any other status, even 204 or 206, would not carry the whole state.
        if head.status != StatusCode::OK {
            return Err(failed(status_message(head.status)));
        }
        let mut length = 0;
        while let Some(frame) =
            timeout(limit, body.frame()).await.map_err(|_| failed(timeout_message(limit)))?
        {
            let Ok(data) = frame.map_err(|error| failed(describe(&error)))?.into_data() else { continue };
            out.write_all(&data).map_err(|error| error.to_string())?;
            length += data.len() as u64;
        }
        let content_type = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        Ok(StateHeaders { content_type: content_type.map(str::to_owned), length, hook: None })
    }

    /// Streams `state` to `POST path`. After an error, the application may hold any part of it.
    pub(crate) async fn load(
        mut self,
        path: &str,
        StateHeaders { content_type, length, hook }: StateHeaders,
        mut state: impl Read + Send + 'static,
    ) -> Result<(), String> {
        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
            let read = state.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk);
            read.map(|read| (read > 0).then(|| Bytes::from(chunk))).transpose()
        });
        let mut request = self.request(Method::POST, path);
        if let (Some(token), Some(instruction)) = (&self.hook_token, &hook) {
            request = request.header(HOOK, [token.as_bytes(), instruction.as_bytes()].join(&b' '));
        }
        let request = request
            .header(CONTENT_TYPE, content_type.as_deref().unwrap_or("application/octet-stream"))
            .header(CONTENT_LENGTH, length)
            .body(Body::from_stream(futures::stream::iter(chunks)));
        let failed = |why: String| format!("POST {path} failed: {why}");
        let response = self.send(request, LOAD_TIMEOUT).await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(failed(format!(
                "the application responded with status {}",
                response.status().as_u16()
            )));
        }
        // The application may send its status before it has finished.
        let mut body = response.into_body();
        while let Some(frame) =
            timeout(LOAD_TIMEOUT, body.frame()).await.map_err(|_| failed(timeout_message(LOAD_TIMEOUT)))?
        {
            frame.map_err(|error| failed(describe(&error)))?;
        }
        Ok(())
    }

    fn request(&self, method: Method, path: &str) -> http::request::Builder {
        let mut request = Request::builder().method(method).uri(path);
        if !self.settings.deliver_headers.contains_key(HOST) {
            request = request.header(HOST, format!("127.0.0.1:{}", self.settings.port));
        }
        self.settings
            .deliver_headers
            .iter()
            .fold(request, |request, (name, value)| request.header(name, value))
    }

    async fn send(
        &mut self,
        request: http::Result<Request<Body>>,
        limit: Duration,
    ) -> Result<Response<Incoming>, String> {
        let response = self.sender.send_request(request.map_err(|error| error.to_string())?);
        timeout(limit, response).await.map_err(|_| timeout_message(limit))?.map_err(|error| describe(&error))
    }
}

fn timeout_message(limit: Duration) -> String {
    format!("the application sent nothing for {limit:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn from_generator_4_on_a_load_precedes_the_next_command() {
        let instruction = |generator: u32| {
            let hook = serde_json::json!({"generator": generator, "key": "a".repeat(64)});
            let mut class = ClassSettings::default();
            class.extensions.deterministic = serde_json::from_value(hook).unwrap();
            load_instruction(&class, Position(7), 1000)
        };
        assert!(instruction(2).is_none());
        assert!(instruction(4).unwrap().as_bytes().starts_with(b"4 load 999 "));
    }
}
