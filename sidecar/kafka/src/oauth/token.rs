//! Requests access tokens with the client credentials grant (RFC 6749, section 4.4), and caches them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_tls::ProxyConnector;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, StatusCode};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use parking_lot::{Mutex, MutexGuard};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::connection::{OAuth, Sasl, Tls};
use crate::tls;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// The assumed lifetime of a token whose response states none, and the longest that is believed, in seconds.
const DEFAULT_LIFETIME: u64 = 60;
const MAX_LIFETIME: u64 = 24 * 60 * 60;
const FORM_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An access token. It has no `Debug`, so that it cannot be logged.
#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) value: String,
    pub(crate) expires: SystemTime,
    /// When to request the next one.
    pub(crate) refresh: SystemTime,
}

/// The tokens that are not due for a refresh. A process opens many short-lived clients with the same credentials.
fn cache() -> MutexGuard<'static, BTreeMap<Sasl, Token>> {
    static CACHE: Mutex<BTreeMap<Sasl, Token>> = Mutex::new(BTreeMap::new());
    let mut cache = CACHE.lock();
    cache.retain(|_, token| token.refresh > SystemTime::now());
    cache
}

/// Returns a current token, or a user-facing message.
pub(crate) async fn get(sasl: &Sasl) -> Result<Token, String> {
    let cached = cache().get(sasl).cloned();
    if let Some(token) = cached {
        return Ok(token);
    }
    let oauth = sasl.oauth.as_ref().ok_or("no token endpoint is configured")?;
    let response = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request(sasl, oauth))).await;
    let token = response
        .unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}")))
        .and_then(|(status, body)| parse(status, &body, SystemTime::now()))
        .map_err(|reason| format!("token endpoint {}: {reason}", oauth.token_url))?;
    cache().insert(sasl.clone(), token.clone());
    Ok(token)
}

async fn request(sasl: &Sasl, oauth: &OAuth) -> Result<(StatusCode, Bytes), String> {
    let escaped = |text: &str| utf8_percent_encode(text, FORM_ESCAPES).to_string();
    let mut form = "grant_type=client_credentials".to_owned();
    for (name, value) in [("scope", &oauth.scope), ("audience", &oauth.audience)] {
        form.extend(value.iter().map(|value| format!("&{name}={}", escaped(value))));
    }
    let credentials = BASE64_STANDARD.encode([escaped(&sasl.username), escaped(&sasl.password)].join(":"));
    let request = Request::post(&oauth.token_url)
        .header(AUTHORIZATION, format!("Basic {credentials}"))
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json")
        .body(Full::<Bytes>::from(form))
        .map_err(|error| error.to_string())?;
    let client = Client::builder(TokioExecutor::new());
    let response = if request.uri().scheme_str() == Some("http") {
        client.build_http().request(request).await
    } else {
        let trusted = Tls { ca: oauth.ca.clone(), client: None };
        let config = tokio::task::spawn_blocking(move || tls::config(&trusted)).await;
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(config.map_err(|error| error.to_string())??);
        let connector = connector.https_only().enable_http1().wrap_connector(ProxyConnector::from_env());
        client.build(connector).request(request).await
    };
    let (head, body) = response.map_err(|error| root_cause(&error))?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| error.to_string())?;
    Ok((head.status, body.to_bytes()))
}

fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}

fn parse(status: StatusCode, body: &[u8], now: SystemTime) -> Result<Token, String> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    if !status.is_success() {
        // Only the code. A description can change with each request, and would rewrite the engine's status.
        let code = body["error"].as_str().filter(|code| code.len() <= 64).unwrap_or("no error code");
        return Err(format!("the request was rejected with {status} ({code})"));
    }
    let is_printable = |value: &&str| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
    let value =
        body["access_token"].as_str().filter(is_printable).ok_or("the response has no access_token")?;
    // Some providers send the number as a string.
    let expires_in = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let lifetime = Duration::from_secs(expires_in.unwrap_or(DEFAULT_LIFETIME).clamp(1, MAX_LIFETIME));
    Ok(Token { value: value.to_owned(), expires: now + lifetime, refresh: now + lifetime * 3 / 4 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_response_yields_a_refresh_time_or_a_specific_error() {
        let now = SystemTime::UNIX_EPOCH;
        let refresh = |status: u16, body: &str| {
            let token = parse(StatusCode::from_u16(status).unwrap(), body.as_bytes(), now)?;
            Ok::<_, String>(token.refresh.duration_since(now).unwrap().as_secs())
        };
        assert_eq!(refresh(200, r#"{"access_token":"a.b","expires_in":400}"#), Ok(300));
        assert_eq!(refresh(200, r#"{"access_token":"a.b","expires_in":"400"}"#), Ok(300));
        assert_eq!(refresh(200, r#"{"access_token":"a.b"}"#), Ok(45));
        assert_eq!(refresh(200, r#"{"access_token":"a.b","expires_in":18446744073709551615}"#), Ok(64_800));
        assert!(refresh(401, r#"{"error":"invalid_client"}"#).unwrap_err().contains("invalid_client"));
        for body in ["<html>", "{}", r#"{"access_token":"a\u0001b"}"#] {
            assert!(refresh(200, body).unwrap_err().contains("no access_token"), "{body}");
        }
    }
}
