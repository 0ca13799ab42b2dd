//! The page's HTTP server: it listens on loopback, checks each request, and serves the embedded assets.
//!
//! The token is the first segment of every path. A cookie would also be sent to every other port of the host, including
//! the applications'.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use sha2::{Digest, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::render::html;

/// Further clients wait to be accepted.
const MAX_CONNECTIONS: usize = 32;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(90);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
];

/// Renders the HTML for a path below the token.
pub(super) trait Pages {
    async fn render(&self, path: &str, query: &str) -> (StatusCode, String);
}

pub(crate) struct Server {
    listener: TcpListener,
    address: SocketAddr,
    token: String,
}

impl Server {
    pub(crate) async fn bind(port: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener.with_context(|| format!("cannot serve the web page on port {port}"))?;
        Ok(Self { address: listener.local_addr()?, listener, token: Uuid::new_v4().simple().to_string() })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/{}/", self.address, self.token)
    }

    /// Runs until dropped.
    pub(super) async fn serve(&self, pages: &impl Pages) {
        let mut connections = FuturesUnordered::new();
        loop {
            let has_room = connections.len() < MAX_CONNECTIONS;
            tokio::select! {
                Some(()) = connections.next() => {}
                accepted = self.listener.accept(), if has_room => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream, pages)),
                    Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
                },
            }
        }
    }

    async fn serve_connection(&self, stream: TcpStream, pages: &impl Pages) {
        let service = service_fn(move |request: Request<Incoming>| async move {
            let (head, _) = request.into_parts();
            Ok::<_, Infallible>(self.respond(&head, pages).await)
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).keep_alive(false);
        // The browser reports a failed connection.
        let _ = timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(stream), service)).await;
    }

    async fn respond(&self, request: &Parts, pages: &impl Pages) -> Response<Full<Bytes>> {
        let (status, content_type, body): (_, _, Bytes) = match self.authorize(request) {
            Err((status, why)) => (status, "text/plain", why.into()),
            Ok("style.css") => (StatusCode::OK, "text/css", html::STYLESHEET.into()),
            Ok("page.js") => (StatusCode::OK, "text/javascript", include_str!("assets/page.js").into()),
            Ok("icon.svg") => (StatusCode::OK, "image/svg+xml", html::logo().into_string().into()),
            Ok(path) => {
                let (status, page) =
                    Box::pin(pages.render(path, request.uri.query().unwrap_or_default())).await;
                (status, "text/html; charset=utf-8", page.into())
            }
        };
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        for (name, value) in
            HEADERS.into_iter().chain([("content-type", content_type), ("allow", "GET, HEAD")])
        {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    /// Returns the path below the token.
    fn authorize<'a>(&self, request: &'a Parts) -> Result<&'a str, (StatusCode, &'static str)> {
        let host = request.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        if !host.is_some_and(is_loopback) {
            return Err((StatusCode::FORBIDDEN, "This page is served only as 127.0.0.1 or localhost."));
        }
        let (token, path) = request.uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
        // The time that it takes to compare hashes reveals nothing about the token.
        if Sha256::digest(token) != Sha256::digest(&self.token) {
            let why =
                "Open the whole address that decree printed, with its last slash. It changes at every start.";
            return Err((StatusCode::FORBIDDEN, why));
        }
        if ![Method::GET, Method::HEAD].contains(&request.method) {
            return Err((StatusCode::METHOD_NOT_ALLOWED, "This page is read-only."));
        }
        Ok(path)
    }
}

/// Prevents DNS rebinding. Any port is accepted, because an SSH tunnel may change it.
fn is_loopback(host: &str) -> bool {
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    matches!(with_port.map_or(host, |(name, _)| name), "127.0.0.1" | "localhost" | "[::1]")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    struct Echo;

    impl Pages for Echo {
        async fn render(&self, path: &str, query: &str) -> (StatusCode, String) {
            (StatusCode::OK, format!("rendered {path} with {query}"))
        }
    }

    #[tokio::test]
    async fn a_request_needs_the_token_and_a_loopback_host_and_every_response_has_the_policy() {
        let server = Server::bind(0).await.unwrap();
        let other = Server::bind(0).await.unwrap();
        let cases = [
            ("GET /TOKEN/list?a=b", "127.0.0.1:80", 200),
            ("GET /TOKEN/list?a=b", "localhost", 200),
            ("GET /TOKEN/list?a=b", "localhost.example:80", 403),
            ("GET /TOKEN/list?a=b", "localhost:80@a.example", 403),
            ("GET /TOKEN/list?a=b", "", 403),
            ("GET /OTHER/list?a=b", "localhost", 403),
            ("GET /TOKEN0/list?a=b", "localhost", 403),
            ("GET /page.js", "localhost", 403),
            ("GET /", "localhost", 403),
            ("POST /TOKEN/list?a=b", "localhost", 405),
        ];
        let check = async {
            for (line, host, status) in cases {
                let line = line.replace("TOKEN", &server.token).replace("OTHER", &other.token);
                let mut stream = TcpStream::connect(server.address).await.unwrap();
                let mut text = String::new();
                stream
                    .write_all(format!("{line} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
                stream.read_to_string(&mut text).await.unwrap();
                assert!(text.starts_with(&format!("HTTP/1.1 {status}")), "{line} {host}: {text}");
                assert_eq!(text.contains("rendered list with a=b"), status == 200);
                assert!(text.contains("content-security-policy: default-src 'none'; script-src 'self';"));
                assert!(
                    text.contains("no-referrer")
                        && !text.contains("unsafe-")
                        && !text.contains(&server.token)
                );
            }
        };
        tokio::select! {
            () = server.serve(&Echo) => panic!("the server stopped"),
            () = check => {}
        }
    }
}
