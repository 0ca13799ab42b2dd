//! Performs one HTTP or TCP liveness check with the kubelet's semantics.

use std::sync::Arc;

use decree_tls::unverified;
use decree_wire::probe::{Check, HttpGet, Scheme};
use http::header::{ACCEPT, CONNECTION, HOST, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use crate::util::task;

/// How much of a response body is read. Matches the kubelet.
const MAX_BODY_BYTES: usize = 10 << 10;
const MAX_REDIRECTS: usize = 10;

/// Runs one check. The caller applies the timeout.
pub(super) async fn check(check: &Check, ip: &str) -> Result<(), String> {
    match check {
        Check::TcpSocket(tcp) => connect(tcp.host.as_deref().unwrap_or(ip), tcp.port).await.map(drop),
        Check::HttpGet(get) => http_get(get, ip).await,
    }
}

/// Sends the GET and follows redirects on the same host. A redirect to another host counts as success.
async fn http_get(get: &HttpGet, ip: &str) -> Result<(), String> {
    let host = get.host.as_deref().unwrap_or(ip);
    let mut path = if get.path.starts_with('/') { get.path.clone() } else { format!("/{}", get.path) };
    for _ in 0..MAX_REDIRECTS {
        let response = get_once(get, host, &path).await?;
        let status = response.status();
        let next =
            if is_redirect(status) { target(response.headers().get(LOCATION), get, host) } else { None };
        read(response).await?;
        match next {
            Some(next) => path = next,
            None if status.as_u16() < 200 || status.as_u16() >= 400 => {
                return Err(format!("GET {path} returned {status}"));
            }
            None => return Ok(()),
        }
    }
    Err(format!("GET {} was redirected more than {MAX_REDIRECTS} times", get.path))
}

fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

/// The path of a redirect, if it keeps the scheme, host and port.
fn target(location: Option<&HeaderValue>, get: &HttpGet, host: &str) -> Option<String> {
    let uri: Uri = location?.to_str().ok()?.parse().ok()?;
    let scheme = match get.scheme {
        Scheme::Http => "http",
        Scheme::Https => "https",
    };
    let default = if get.scheme == Scheme::Http { 80 } else { 443 };
    let same = uri.host().is_none_or(|other| {
        other == host && uri.scheme_str() == Some(scheme) && uri.port_u16().unwrap_or(default) == get.port
    });
    same.then(|| uri.path_and_query().map(ToString::to_string)).flatten()
}

async fn get_once(get: &HttpGet, host: &str, path: &str) -> Result<Response<Incoming>, String> {
    let request = request(get, host, path)?;
    let stream = connect(host, get.port).await?;
    match get.scheme {
        Scheme::Http => send(stream, request).await,
        Scheme::Https => {
            let name = ServerName::try_from(host.to_owned())
                .map_err(|e| format!("{host:?} is not a valid host: {e}"))?;
            let connector = TlsConnector::from(Arc::new(unverified().map_err(|e| e.to_string())?));
            let stream = connector
                .connect(name, stream)
                .await
                .map_err(|e| format!("TLS handshake with {host} failed: {e}"))?;
            send(stream, request).await
        }
    }
}

fn request(get: &HttpGet, host: &str, path: &str) -> Result<Request<Empty<Bytes>>, String> {
    let authority = format!("{}:{}", bracketed(host), get.port);
    let mut request = Request::new(Empty::new());
    *request.uri_mut() = path.parse().map_err(|e| format!("{path:?} is not a valid path: {e}"))?;
    let headers = request.headers_mut();
    headers.insert(USER_AGENT, HeaderValue::from_static("kube-probe/decree"));
    headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
    headers.insert(HOST, HeaderValue::from_str(&authority).map_err(|e| format!("{authority:?}: {e}"))?);
    let mut custom = http::HeaderMap::new();
    for (name, value) in &get.headers {
        let header = |e: &dyn std::fmt::Display| format!("invalid header {name:?}: {e}");
        let value = HeaderValue::from_str(value).map_err(|e| header(&e))?;
        custom.append(HeaderName::try_from(name.as_str()).map_err(|e| header(&e))?, value);
    }
    headers.extend(custom);
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(request)
}

async fn send<S>(stream: S, request: Request<Empty<Bytes>>) -> Result<Response<Incoming>, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let failed = |e: hyper::Error| format!("GET {}: {e}", request.uri());
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    // Connection errors also surface through the request.
    let driver = AbortOnDropHandle::new(task::spawn(async move { drop(connection.await) }));
    let uri = request.uri().clone();
    let mut response = sender.send_request(request).await.map_err(|e| format!("GET {uri}: {e}"))?;
    response.extensions_mut().insert(Arc::new(driver)); // keeps the driver alive while the body is read
    Ok(response)
}

async fn read(mut response: Response<Incoming>) -> Result<(), String> {
    let mut size = 0;
    while size <= MAX_BODY_BYTES {
        match response.body_mut().frame().await {
            None => return Ok(()),
            Some(frame) => {
                let frame = frame.map_err(|e| format!("cannot read the response body: {e}"))?;
                size += frame.data_ref().map_or(0, Bytes::len);
            }
        }
    }
    Ok(())
}

async fn connect(host: &str, port: u16) -> Result<TcpStream, String> {
    TcpStream::connect((host, port))
        .await
        .map_err(|e| format!("cannot connect to {}:{port}: {e}", bracketed(host)))
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}
