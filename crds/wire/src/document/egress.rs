//! How calls to an upstream leave the pod: through a breaker or a proxy, or with a signature.

use serde::{Deserialize, Serialize};

/// The settings of one upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Egress {
    /// Whether connections follow `HTTPS_PROXY` and `NO_PROXY`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub use_proxy: bool,
    /// Whether the spec sets a field of the breaker. Only then does it apply to recorded calls.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub declares_breaker: bool,
    /// Set if calls are signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigv4: Option<SigV4>,
}

/// The scope and the key of an AWS Signature Version 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SigV4 {
    /// The service's signing name.
    pub service: String,
    /// The service's region.
    pub region: String,
    /// Name of the file with the access key, as for S3. Without it, the `AWS_*` variables apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
}

impl Egress {
    /// The name of the file with the access key, if there is one.
    pub fn access_key(&self) -> Option<&String> {
        self.sigv4.as_ref()?.access_key.as_ref()
    }

    /// Why these settings are invalid for an upstream at `url`. The message starts with the field's name.
    pub fn validation_error(&self, url: &str) -> Option<&'static str> {
        let is_name = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if !self.sigv4.iter().all(|sigv4| is_name(&sigv4.service) && is_name(&sigv4.region)) {
            return Some("sigv4 must have a service and a region, such as bedrock and us-east-1");
        }
        (self.use_proxy && !url.starts_with("https://")).then_some("useProxy requires an https:// URL")
    }
}
