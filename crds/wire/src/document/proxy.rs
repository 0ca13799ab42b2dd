//! Per-class settings of the replicating proxy, other than its rules.

use http::HeaderName;
use serde::{Deserialize, Serialize};

use super::features::ValidationErrors;
use super::tls::Tls;
use crate::attributes::{HTTP_PREFIX, header};
use crate::path::is_target;
use crate::record::MAX_VALUE;

/// The default limit on a command's body: Kafka's default record limit minus space for headers.
pub const DEFAULT_MAX_BODY: usize = (1 << 20) - (16 << 10);

/// Headers that describe the message, identify the command or carry credentials.
const NOT_IDENTITY: [&str; 12] = [
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "cookie",
    "expect",
    "host",
    header::IDEMPOTENCY_KEY,
    "proxy-authorization",
    "set-cookie",
    "transfer-encoding",
    "upgrade",
];

/// How the proxy turns requests into commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Proxy {
    /// `false` stops ordering POSTed forms that match a rule only by path. Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_forms: Option<bool>,
    /// The limit on a replicated request's body. Default: [`DEFAULT_MAX_BODY`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_body_bytes: Option<usize>,
    /// Checks each client before its request is ordered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorize: Option<Authorize>,
    /// States that a class with `deliverHeaders` checks no client on purpose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyone_may_write: bool,
}

/// A forward-auth endpoint. Exactly one of `path` and `url` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Authorize {
    /// A path of the local application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The URL of another service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Certificates for an `https://` URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// Headers that are copied from the endpoint's response into the command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub identity_headers: Vec<String>,
    /// Request headers with credentials. They are sent to the endpoint, but not stored by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credential_headers: Vec<String>,
}

impl Proxy {
    /// The limit on a replicated request's body in bytes.
    pub fn max_body(&self) -> usize {
        self.max_body_bytes.unwrap_or(DEFAULT_MAX_BODY)
    }

    /// Returns a message for each validation error, beginning with the field's name under `replicate`.
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = ValidationErrors::default();
        errors.require(
            (1..=MAX_VALUE).contains(&self.max_body()),
            "maxBodySize",
            "must be from 1 byte to 16Mi",
        );
        if let Some(authorize) = &self.authorize {
            authorize.check(&mut errors);
        }
        errors.0
    }
}

impl Authorize {
    fn check(&self, errors: &mut ValidationErrors) {
        let Self { path, url, tls, identity_headers, credential_headers } = self;
        errors.require(path.is_some() != url.is_some(), "authorize", "must have exactly one of path and url");
        errors.require(path.as_deref().is_none_or(is_target), "authorize.path", "must be a valid path");
        match url {
            Some(url) => check_endpoint(errors, "authorize.url", url, tls.as_ref()),
            None => errors.require(tls.is_none(), "authorize.tls", "requires url"),
        }
        for name in identity_headers.iter().chain(credential_headers) {
            let is_valid = name.parse::<HeaderName>().is_ok();
            errors.require(is_valid, "authorize", &format!("has the invalid header name {name:?}"));
        }
        for name in identity_headers.iter().map(|name| name.to_ascii_lowercase()) {
            let is_reserved = !is_identity_header(&name)
                || credential_headers.iter().any(|credential| credential.eq_ignore_ascii_case(&name));
            errors.require(!is_reserved, "authorize.identityHeaders", &format!("must not contain {name}"));
        }
    }
}

/// Checks an HTTP URL that may have a query. Proxies such as oauth2-proxy take their conditions from it.
pub(super) fn check_endpoint(errors: &mut ValidationErrors, field: &str, url: &str, tls: Option<&Tls>) {
    match url.parse::<http::Uri>() {
        Ok(_) => _ = errors.url(field, url.split('?').next().unwrap_or_default(), "http", tls),
        Err(_) => errors.require(false, field, "must be a valid URL"),
    }
}

/// Whether a header with this lowercase name may carry a client's identity.
pub(super) fn is_identity_header(name: &str) -> bool {
    !(NOT_IDENTITY.contains(&name) || name.starts_with(HTTP_PREFIX) || name.starts_with(header::RESERVED))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_that_would_fail_or_store_credentials_are_rejected() {
        let errors = |value| serde_json::from_value::<Proxy>(value).unwrap().validation_errors().join("; ");
        assert_eq!(
            errors(json!({"authorize": {"url": "https://auth/check?group=a"}, "maxBodyBytes": 16 << 20})),
            ""
        );
        for (value, expected) in [
            (json!({"maxBodyBytes": (16 << 20) + 1}), "maxBodySize must be"),
            (json!({"authorize": {}}), "exactly one of path and url"),
            (json!({"authorize": {"path": "/a b"}}), "valid path"),
            (json!({"authorize": {"url": "http://user:secret@auth:80"}}), "must not contain credentials"),
            (json!({"authorize": {"path": "/a", "identityHeaders": ["a b"]}}), "invalid header name"),
            (json!({"authorize": {"path": "/a", "identityHeaders": ["Cookie"]}}), "must not contain cookie"),
        ] {
            assert!(errors(value.clone()).contains(expected), "{value}");
        }
    }
}
