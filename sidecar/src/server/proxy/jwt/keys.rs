//! An issuer's signing keys, from its JSON Web Key Set (RFC 7517).

use jsonwebtoken::{DecodingKey, Header};
use serde_json::Value;

use super::jwk::{Jwk, PublicKey};
use super::report::quote;

/// The most keys that one message names.
const MAX_LISTED: usize = 8;

/// The keys that verify an issuer's tokens. For `decree check`; not a stable API.
#[derive(Debug)]
pub struct KeySet {
    pub(super) issuer: String,
    keys: Vec<Key>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    public: Result<PublicKey, Unusable>,
}

#[derive(Debug)]
enum Unusable {
    /// Many sets have such keys, so they are reported only for a token that names one.
    ForEncryption,
    Unsupported(String),
}

impl KeySet {
    /// Reads the keys one by one, so that an unusable key does not invalidate the others.
    ///
    /// # Errors
    /// Fails if `jwks` is not a key set.
    pub fn parse(issuer: String, jwks: &Value) -> Result<Self, String> {
        let keys = jwks["keys"]
            .as_array()
            .ok_or("the response is not a JSON Web Key Set: it has no list of keys")?;
        Ok(Self { issuer, keys: keys.iter().map(|key| Key::read(&Jwk(key))).collect() })
    }

    /// Whether any token can be verified.
    pub fn has_usable_key(&self) -> bool {
        self.keys.iter().any(|key| key.public.is_ok())
    }

    /// Names the signing keys that cannot be used and says why, or says that there are no signing keys.
    pub fn problem(&self) -> Option<String> {
        let is_unsupported = |key: &&Key| matches!(key.public, Err(Unusable::Unsupported(_)));
        let unsupported: Vec<_> = self.keys.iter().filter(is_unsupported).collect();
        if !unsupported.is_empty() {
            return Some(describe(&unsupported));
        }
        (!self.has_usable_key()).then(|| "the key set has no signing key".into())
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn candidates(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        let usable = self.named_by(header).filter_map(|key| key.public.as_ref().ok());
        usable.filter(|public| public.algorithms.contains(&header.alg)).map(|public| &public.key)
    }

    /// Says why no key has verified a token with this header.
    pub(super) fn explain_mismatch(&self, header: &Header) -> String {
        let named: Vec<_> = self.named_by(header).collect();
        if named.is_empty() {
            let ids: Vec<_> = self.keys.iter().filter_map(|key| key.id.as_deref()).take(MAX_LISTED).collect();
            return format!("the key set has no such key, but has {}", quote(ids));
        }
        format!("no key verifies the signature: {}", describe(&named))
    }

    fn named_by(&self, header: &Header) -> impl Iterator<Item = &Key> {
        self.keys.iter().filter(|key| header.kid.is_none() || key.id.is_none() || key.id == header.kid)
    }
}

impl Key {
    fn read(jwk: &Jwk<'_>) -> Self {
        let public = if jwk.is_for_encryption() {
            Err(Unusable::ForEncryption)
        } else {
            jwk.public_key().map_err(Unusable::Unsupported)
        };
        Self { id: jwk.id(), public }
    }

    fn describe(&self) -> String {
        let name =
            self.id.as_deref().map_or_else(|| "a key without kid".into(), |id| format!("key {}", quote(id)));
        match &self.public {
            Ok(public) => format!("{name} is for {:?}", public.algorithms),
            Err(Unusable::ForEncryption) => format!("{name} is not for signatures"),
            Err(Unusable::Unsupported(why)) => format!("{name} {why}"),
        }
    }
}

fn describe(keys: &[&Key]) -> String {
    let mut phrases: Vec<_> = keys.iter().take(MAX_LISTED).map(|key| key.describe()).collect();
    if keys.len() > MAX_LISTED {
        phrases.push(format!("and {} more", keys.len() - MAX_LISTED));
    }
    phrases.join("; ")
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD};
    use jsonwebtoken::{Algorithm, DecodingKeyKind};
    use serde_json::json;

    use super::*;

    /// Its Base64 form needs padding, and differs between the alphabets.
    const MODULUS: [u8; 256] = [0xfb; 256];

    fn encode(bytes: &[u8]) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// A set of one RSA key, with these members replaced.
    fn key_set(members: &Value) -> KeySet {
        let mut key = json!({"kid": "k", "kty": "RSA", "n": encode(&MODULUS), "e": "AQAB"});
        key.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        KeySet::parse("id".into(), &json!({"keys": [key]})).unwrap()
    }

    fn header(algorithm: Algorithm, id: &str) -> Header {
        Header { kid: Some(id.into()), ..Header::new(algorithm) }
    }

    #[test]
    fn an_rsa_key_is_read_in_every_form_that_issuers_publish() {
        let plain = BASE64_STANDARD.encode(MODULUS);
        for members in [
            json!({"n": BASE64_URL_SAFE.encode(MODULUS)}),
            json!({"n": BASE64_STANDARD_NO_PAD.encode(MODULUS)}),
            json!({"n": format!("{}\r\n{}\n", &plain[..76], &plain[76..])}),
            json!({"n": encode(&[&[0][..], &MODULUS].concat()), "e": "AAEAAQ=="}),
            json!({"alg": "", "use": "", "crv": "", "x": null, "key_ops": [], "x5c": "", "exp": 1}),
            json!({"alg": "RS256", "use": "sig", "key_ops": ["verify"]}),
            json!({"kid": null}),
        ] {
            let keys = key_set(&members);
            assert_eq!(keys.problem(), None, "{members}");
            let header = header(Algorithm::RS256, "k");
            let kind = keys.candidates(&header).next().unwrap().kind();
            let is_equal = matches!(kind, DecodingKeyKind::RsaModulusExponent { n, e } if *n == MODULUS && *e == [1, 0, 1]);
            assert!(is_equal, "{members}");
        }
        assert_eq!(key_set(&json!({"kid": 7})).candidates(&header(Algorithm::PS256, "7")).count(), 1);
    }

    #[test]
    fn a_coordinate_may_be_shortened_or_have_a_sign_byte() {
        let signed = [&[0][..], &[0xff; 32]].concat();
        let keys =
            key_set(&json!({"kty": "EC", "crv": "P-256", "x": encode(&[1; 31]), "y": encode(&signed)}));
        let header = header(Algorithm::ES256, "k");
        let point = keys.candidates(&header).next().unwrap().try_get_as_bytes().unwrap();
        assert_eq!(point, [&[4, 0][..], &[1; 31], &[0xff; 32]].concat());
    }

    #[test]
    fn an_unusable_key_is_named_with_the_reason() {
        for (members, reason) in [
            (json!({"n": encode(&MODULUS[..128])}), "has 1024 bits"),
            (json!({"n": null, "x5c": ["MIIB"]}), "has no n"),
            (json!({"n": "?"}), "has invalid Base64 in n"),
            (json!({"e": "AQ"}), "has an unsupported RSA exponent"),
            (json!({"e": encode(&[1; 12])}), "has an unsupported RSA exponent"),
            (json!({"alg": "HS256"}), r#"has the alg "HS256""#),
            (json!({"kty": "oct", "k": "c2VjcmV0"}), r#"has the type "oct""#),
            (json!({"kty": "EC", "crv": "P-521"}), r#"has the curve "P-521""#),
            (json!({"kty": "EC", "crv": "P-256", "x": encode(&[1; 48])}), "has more than 32 bytes in x"),
            (json!({"kty": "OKP", "crv": "Ed25519", "x": "AQAB"}), "has 3 bytes in x"),
        ] {
            let keys = key_set(&members);
            let expected = format!(r#"key "k" {reason}"#);
            assert!(!keys.has_usable_key(), "{members}");
            assert!(keys.problem().unwrap().starts_with(&expected), "{:?}", keys.problem());
            assert!(keys.explain_mismatch(&header(Algorithm::RS256, "k")).contains(&expected), "{members}");
        }
    }

    #[test]
    fn a_key_verifies_only_what_it_is_published_for() {
        for (members, id, explanation) in [
            (json!({"use": "enc"}), "k", r#"key "k" is not for signatures"#),
            (json!({"key_ops": ["wrapKey"]}), "k", r#"key "k" is not for signatures"#),
            (json!({"alg": "RSA-OAEP"}), "k", r#"key "k" is not for signatures"#),
            (json!({"alg": "PS256"}), "k", r#"key "k" is for [PS256]"#),
            (json!({}), "other", r#"no such key, but has ["k"]"#),
        ] {
            let keys = key_set(&members);
            let header = header(Algorithm::RS256, id);
            assert_eq!(keys.candidates(&header).count(), 0, "{members}");
            assert!(keys.explain_mismatch(&header).ends_with(explanation), "{members}");
        }
        assert_eq!(key_set(&json!({"use": "enc"})).problem().unwrap(), "the key set has no signing key");
    }

    #[test]
    fn a_report_on_many_unusable_keys_is_bounded() {
        let keys = KeySet::parse("id".into(), &json!({"keys": vec![1; 1000]})).unwrap();
        assert!(keys.problem().unwrap().ends_with("not RSA, EC or OKP; and 992 more"));
    }
}
