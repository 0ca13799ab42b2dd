//! The keys for symmetric Standard Webhooks signatures.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_wire::subscription::signing_keys;
use hmac::{Hmac, Mac};
use sha2::Sha256;

/// One key, or the old and the new one during a rotation.
#[derive(Clone)]
pub(crate) struct SigningKeys(Vec<Hmac<Sha256>>);

impl fmt::Debug for SigningKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("SigningKeys").finish_non_exhaustive()
    }
}

impl SigningKeys {
    /// Parses `whsec_BASE64`, or several of those. See [`signing_keys`].
    pub(crate) fn parse(secrets: &str) -> Option<Self> {
        let keys = signing_keys(secrets)?;
        keys.iter().map(|key| Hmac::new_from_slice(key).ok()).collect::<Option<_>>().map(Self)
    }

    /// The value of `webhook-signature`, with a signature for each key. `timestamp` is in seconds since the Unix epoch.
    pub(crate) fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let signature = |key: &Hmac<Sha256>| {
            let mac = key.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body);
            format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
        };
        self.0.iter().map(signature).collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_match_the_standard_webhooks_test_vector() {
        for prefix in ["whsec_", ""] {
            let key = SigningKeys::parse(&format!("{prefix}MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n")).unwrap();
            let signature =
                key.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
            assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        }
    }

    #[test]
    fn two_secrets_give_both_signatures() {
        let sign = |secrets| SigningKeys::parse(secrets).unwrap().sign("id", 1, b"body");
        assert_eq!(sign("whsec_YQ== whsec_Yg=="), [sign("whsec_YQ=="), sign("whsec_Yg==")].join(" "));
    }

    #[test]
    fn a_secret_must_be_base64_and_not_empty() {
        for (secret, is_valid) in
            [("whsec_YQ==", true), ("whsec_YQ", true), ("whsec_", false), ("a b", false)]
        {
            assert_eq!(SigningKeys::parse(secret).is_some(), is_valid, "{secret}");
        }
    }
}
