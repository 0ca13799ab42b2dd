//! Computes the hash that identifies a request's client, so that nobody else can fetch its outcome. No I/O.
//!
//! The hash is no part of the command's ID. A retry with a refreshed token is therefore never applied again, although it
//! may count as another caller's.

use bytes::Bytes;
use hmac::{Hmac, Mac};
use http::HeaderMap;
use sha2::Sha256;

use super::cookies;
use super::credentials::Policy;

/// The caller of a request with no identity and no credentials.
const ANONYMOUS: &str = "-";
const HASH_BYTES: usize = 16;

/// The caller is the `verified` identity, or else whoever has the credentials among `headers`.
///
/// `key` keeps those who read the log from guessing a credential that it lacks. Other hashes use no key, so that they stay
/// valid in an engine that imports the log.
pub(super) fn of(verified: &[(String, Bytes)], headers: &HeaderMap, policy: Policy<'_>, key: &[u8]) -> Bytes {
    if !verified.is_empty() {
        return hash(&[], verified.iter().map(|(name, value)| (name.as_str(), &value[..])).collect());
    }
    let mut credentials = Vec::new();
    for (name, value) in
        headers.iter().filter(|(name, value)| policy.is_credential(name.as_str()) && !value.is_empty())
    {
        match name.as_str() {
            "cookie" => {
                credentials.extend(cookies::of_application(value.as_bytes()).map(|pair| ("cookie", pair)))
            }
            name => credentials.push((name, value.as_bytes())),
        }
    }
    if credentials.is_empty() {
        return Bytes::from_static(ANONYMOUS.as_bytes());
    }
    let are_stored = credentials.iter().all(|(name, _)| policy.capture.stores(name));
    hash(if are_stored { &[] } else { key }, credentials)
}

/// This derivation is a stored format.
fn hash(key: &[u8], mut headers: Vec<(&str, &[u8])>) -> Bytes {
    headers.sort_unstable();
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("any length is valid");
    for part in headers.into_iter().flat_map(|(name, value)| [name.as_bytes(), b":", value, b"\n"]) {
        mac.update(part);
    }
    hex::encode(&mac.finalize().into_bytes()[..HASH_BYTES]).into()
}

#[cfg(test)]
mod tests {
    use decree_wire::document::capture::CaptureSettings;
    use decree_wire::document::proxy::Proxy;

    use super::*;

    fn caller(verified: &[(String, Bytes)], headers: &[(&'static str, &str)], key: &str) -> Bytes {
        let capture = CaptureSettings { store_headers: vec!["Cookie".into()], ..CaptureSettings::default() };
        let headers =
            headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        of(verified, &headers, Policy { proxy: &Proxy::default(), capture: &capture }, key.as_bytes())
    }

    #[test]
    fn only_credentials_count_in_any_order() {
        let ann = caller(&[], &[("cookie", "a=1; id=ann; AWSALB=1"), ("x-attempt", "1")], "k");
        assert_eq!(ann, caller(&[], &[("cookie", "AWSALB=2; id=ann"), ("cookie", "a=1")], "k"));
        assert_ne!(ann, caller(&[], &[("cookie", "a=1; id=bob")], "k"));
        assert_eq!(caller(&[], &[("cookie", "_ga=1")], "k"), ANONYMOUS);
    }

    #[test]
    fn a_verified_identity_outlasts_its_token() {
        let ann = [("x-user".to_owned(), Bytes::from("ann"))];
        let hash = caller(&ann, &[("authorization", "old")], "k");
        assert_eq!(hash, caller(&ann, &[("authorization", "new")], "other"));
        assert_eq!(hash, "115245db428205e1d302a118730b6f9b");
    }

    #[test]
    fn the_key_applies_to_credentials_that_the_log_lacks() {
        for (name, is_stored) in [("cookie", true), ("authorization", false)] {
            assert_eq!(
                caller(&[], &[(name, "a=1")], "k") == caller(&[], &[(name, "a=1")], "other"),
                is_stored
            );
        }
    }
}
