//! The key for symmetric Standard Webhooks signatures.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_wire::subscription::signing_key;
use hmac::{Hmac, Mac};
use sha2::Sha256;

#[derive(Clone)]
pub(crate) struct SigningKey(Hmac<Sha256>);

impl fmt::Debug for SigningKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SigningKey").finish_non_exhaustive()
    }
}

impl SigningKey {
    /// Parses `whsec_BASE64`. The prefix and the padding are optional.
    pub(crate) fn parse(secret: &str) -> Option<Self> {
        Hmac::new_from_slice(&signing_key(secret)?).ok().map(Self)
    }

    /// The value of `webhook-signature`. `timestamp` is in seconds since the Unix epoch.
    pub(crate) fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let mac = self.0.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body);
        format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_match_the_standard_webhooks_test_vector() {
        for prefix in ["whsec_", ""] {
            let key = SigningKey::parse(&format!("{prefix}MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n")).unwrap();
            let signature =
                key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
            assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        }
    }

    #[test]
    fn a_secret_must_be_base64_and_not_empty() {
        for (secret, is_valid) in
            [("whsec_YQ==", true), ("whsec_YQ", true), ("whsec_", false), ("a b", false)]
        {
            assert_eq!(SigningKey::parse(secret).is_some(), is_valid, "{secret}");
        }
    }
}
