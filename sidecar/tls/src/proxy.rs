//! Opens TCP connections for an HTTP client, directly or through the proxy in `HTTPS_PROXY`.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tower::{BoxError, Service};

use crate::no_proxy::is_exempt;

/// Timeout for connecting to the proxy and for its response to `CONNECT`.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);
/// It does not quote the value, which may hold a password.
const INVALID_PROXY: &str = "HTTPS_PROXY must be http://[USER:PASSWORD@]HOST[:PORT]";

/// The connector beneath a TLS connector. Only `https` URLs are tunneled, so the proxy sees no request.
#[derive(Clone)]
pub struct ProxyConnector {
    proxy: Option<String>,
    no_proxy: String,
}

impl ProxyConnector {
    /// Uses no proxy.
    pub fn direct() -> Self {
        Self { proxy: None, no_proxy: String::new() }
    }

    /// Uses `proxy` for every host.
    pub fn through(proxy: String) -> Self {
        Self { proxy: Some(proxy), no_proxy: String::new() }
    }

    /// Follows `HTTPS_PROXY` and `NO_PROXY`, or else their lowercase forms.
    pub fn from_env() -> Self {
        let first = |names: [&str; 2]| {
            names
                .into_iter()
                .filter_map(|name| std::env::var(name).ok())
                .find(|value| !value.trim().is_empty())
        };
        Self {
            proxy: first(["HTTPS_PROXY", "https_proxy"]),
            no_proxy: first(["NO_PROXY", "no_proxy"]).unwrap_or_default(),
        }
    }

    /// The proxy for `url`, or `None` if it is reached directly.
    pub fn proxy_for(&self, url: &Uri) -> Option<String> {
        let is_proxied = url.scheme_str() == Some("https")
            && !is_exempt(url.host()?, url.port_u16().unwrap_or(443), &self.no_proxy);
        if is_proxied { self.proxy.clone() } else { None }
    }
}

/// Omits the proxy's URL, which may hold a password.
impl fmt::Debug for ProxyConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyConnector").finish_non_exhaustive()
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        // `HttpConnector` with the system's resolver is always ready too.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(connect(self.proxy_for(&url), url))
    }
}

async fn connect(proxy: Option<String>, url: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let Some(proxy) = proxy else { return Ok(tcp.call(url).await?) };
    let (address, authorization) = parse(&proxy).ok_or(INVALID_PROXY)?;
    let mut tunnel = Tunnel::new(address.clone(), tcp);
    if let Some(authorization) = authorization {
        tunnel = tunnel.with_auth(authorization);
    }
    let why = match tokio::time::timeout(TUNNEL_TIMEOUT, tunnel.call(url)).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => root_cause(&error),
        Err(_) => format!("no response within {TUNNEL_TIMEOUT:?}"),
    };
    Err(format!("cannot connect through HTTPS_PROXY {address}: {why}").into())
}

fn root_cause(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => root_cause(source),
        None => error.to_string(),
    }
}

/// Splits a proxy's URL into its address and the `Proxy-Authorization` header. The scheme is optional.
fn parse(proxy: &str) -> Option<(Uri, Option<HeaderValue>)> {
    let proxy = proxy.trim();
    let (scheme, rest) = proxy.split_once("://").unwrap_or(("http", proxy));
    let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    let address: Uri = format!("http://{host}").parse().ok()?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let credentials: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    let header = HeaderValue::from_str(&format!("Basic {}", BASE64_STANDARD.encode(credentials))).ok()?;
    scheme.eq_ignore_ascii_case("http").then_some((address, (!login.is_empty()).then_some(header)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn through(proxy: &str) -> ProxyConnector {
        ProxyConnector { proxy: Some(proxy.to_owned()), no_proxy: "exempt.invalid".into() }
    }

    /// Connects through a proxy that responds with `status`. Returns the proxy's request and the client's error.
    async fn handshake(status: &str) -> (String, Option<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connector = through(&format!("http://ann:p%40ss@{}/", listener.local_addr().unwrap()));
        let proxy = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(stream.read_u8().await.unwrap()));
            }
            stream.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await.unwrap();
            head
        };
        let client = connector.call(Uri::from_static("https://s3.invalid/bucket"));
        let (head, result) = tokio::join!(tokio::time::timeout(TUNNEL_TIMEOUT, proxy), client);
        (head.unwrap(), result.err().map(|error| error.to_string()))
    }

    #[tokio::test]
    async fn a_tunnel_is_requested_with_the_login_and_a_refusal_names_the_proxy() {
        let (head, error) = handshake("200 OK").await;
        assert!(head.starts_with("CONNECT s3.invalid:443 HTTP/1.1\r\n"), "{head}");
        assert!(head.contains(&format!("Proxy-Authorization: Basic {}", BASE64_STANDARD.encode("ann:p@ss"))));
        assert_eq!(error, None);
        let error = handshake("407 Proxy Authentication Required").await.1.unwrap();
        assert!(error.contains("HTTPS_PROXY http://127.0.0.1:") && !error.contains("p%40ss"), "{error}");
    }

    #[test]
    fn plain_and_exempt_urls_are_not_proxied() {
        let urls = ["https://s3.invalid", "http://s3.invalid", "https://exempt.invalid"];
        let proxied = urls.map(|url| through("proxy").proxy_for(&Uri::from_static(url)).is_some());
        assert_eq!(proxied, [true, false, false]);
    }

    #[test]
    fn a_proxy_has_the_scheme_http_or_none() {
        assert_eq!(parse(" proxy:3128\n"), Some((Uri::from_static("http://proxy:3128"), None)));
        for invalid in ["socks5://proxy", "https://proxy", "http://", "a b"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
