//! Requests access tokens with the client credentials grant (RFC 6749, section 4.4) or signs them for Amazon
//! MSK, and caches them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use percent_encoding::utf8_percent_encode;
use serde_json::Value;

use super::aws_iam;
use super::http::{self, ESCAPES};
use crate::connection::{OAuth, Sasl};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The assumed lifetime of a token whose response states none, and the longest that is believed, in seconds.
const DEFAULT_LIFETIME: u64 = 60;
const MAX_LIFETIME: u64 = 24 * 60 * 60;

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
    let region = OAuth::aws_region(&oauth.token_url);
    let fetch = async {
        let now = SystemTime::now();
        let Some(region) = region else {
            let (status, body) = request(sasl, oauth).await?;
            return parse(status, &body, SystemTime::now());
        };
        let value = aws_iam::token(sasl, region).await?;
        // Early, because temporary credentials may expire before the token does.
        Ok(Token { value, expires: now + aws_iam::LIFETIME, refresh: now + aws_iam::LIFETIME / 4 })
    };
    let fetched = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(fetch)).await;
    let token = fetched.unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}")));
    let token = token.map_err(|reason| match region {
        Some(_) => format!("cannot get AWS credentials: {reason}"),
        None => format!("token endpoint {}: {reason}", oauth.token_url),
    })?;
    cache().insert(sasl.clone(), token.clone());
    Ok(token)
}

async fn request(sasl: &Sasl, oauth: &OAuth) -> Result<(StatusCode, Bytes), String> {
    let escaped = |text: &str| utf8_percent_encode(text, ESCAPES).to_string();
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
    let response = http::send(request, oauth.ca.clone()).await?;
    Ok((response.status(), response.into_body()))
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
