//! Plays the hook's part for the benchmark's servers, so that the sidecar records their calls with no upstream.
//!
//! It responds to probes and routes calls, as [`decree_wire::hook`] specifies. It neither changes the clock nor tracks
//! handlers, because these servers read no clock and end with their responses.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use bytes::Bytes;
use decree_bench::http::HttpConnection;
use decree_bench::server;
use decree_wire::attributes::header::{COMMAND, HOOK, POSITION};
use decree_wire::hook::{
    ACCEPT_STREAM_HEADER, ANY_UPSTREAM, DEFAULT_GENERATOR, GENERATOR, ORIGIN_HEADER, PROBE_PATH,
    ROUTES_HEADER, TASK_HEADER,
};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request, Response};

use crate::model::Model;

const MODEL_PATH: &str = "/v1/chat/completions";

pub(crate) type Body = BoxBody<Bytes, hyper::Error>;

pub(crate) fn whole(bytes: &'static str) -> Body {
    Full::from(bytes).map_err(|never| match never {}).boxed()
}

/// Starts a server whose `handler` can call `model`.
pub(crate) async fn serve<H, F>(model: &Model, handler: H) -> Result<SocketAddr>
where
    H: Fn(ModelClient, Request<Incoming>) -> F + Clone + Send + 'static,
    F: Future<Output = Result<Response<Body>>> + Send + 'static,
{
    let model = model.address;
    server::start_streaming(move |request: Request<Incoming>| {
        let handler = handler.clone();
        async move {
            if request.uri().path() == PROBE_PATH {
                return respond_to_probe();
            }
            let client = ModelClient { model, route: Route::of(request.headers())? };
            handler(client, request).await
        }
    })
    .await
}

fn respond_to_probe() -> Result<Response<Body>> {
    let generators: Vec<_> = (GENERATOR..=DEFAULT_GENERATOR).map(|generator| generator.to_string()).collect();
    let process = format!("{}-0-{:016x}", std::process::id(), 0);
    let response =
        Response::builder().header(HOOK, generators.join(",")).header("decree-hook-process", process);
    Ok(response.body(whole(""))?)
}

/// Calls the model for one request: through the sidecar for a command, and otherwise directly.
pub(crate) struct ModelClient {
    model: SocketAddr,
    route: Option<Route>,
}

struct Route {
    sidecar: SocketAddr,
    position: HeaderValue,
}

impl Route {
    /// `None` unless a sidecar has delivered the request as a command.
    fn of(headers: &HeaderMap) -> Result<Option<Self>> {
        let Some(position) = headers.get(POSITION).cloned() else { return Ok(None) };
        let routes =
            headers.get(ROUTES_HEADER).context("the sidecar does not record every call")?.to_str()?;
        let sidecar = routes.split(' ').next().unwrap_or_default().parse()?;
        Ok(Some(Self { sidecar, position }))
    }
}

impl ModelClient {
    pub(crate) async fn call(self, prompt: Bytes) -> Result<Response<Incoming>> {
        let (address, call) = match self.route {
            None => (self.model, Request::post(MODEL_PATH)),
            Some(Route { sidecar, position }) => {
                let call = Request::post(format!("/v1/upstreams/{ANY_UPSTREAM}{MODEL_PATH}"))
                    .header(COMMAND, position)
                    .header(ORIGIN_HEADER, format!("http://{}", self.model))
                    .header(TASK_HEADER, "0")
                    .header(ACCEPT_STREAM_HEADER, "1");
                (sidecar, call)
            }
        };
        let call = call.header("host", address.to_string()).body(Full::new(prompt))?;
        HttpConnection::connect(address).await?.open(call).await
    }
}
