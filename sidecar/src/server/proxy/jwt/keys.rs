//! An issuer's signing keys, from its JSON Web Key Set (RFC 7517).

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde::Deserialize;

/// The keys are parsed one by one, so that an unsupported key does not invalidate the others.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Jwks {
    keys: Vec<serde_json::Value>,
}

#[derive(Debug)]
pub(super) struct KeySet {
    pub(super) issuer: String,
    keys: Vec<Key>,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    public: DecodingKey,
}

impl KeySet {
    pub(super) fn new(issuer: String, jwks: Jwks) -> Self {
        Self { issuer, keys: jwks.keys.into_iter().filter_map(signing_key).collect() }
    }

    /// The keys that may have signed a token with this header.
    pub(super) fn candidates(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |key: &&Key| {
            (header.kid.is_none() || key.id.is_none() || key.id == header.kid)
                && key.algorithm.is_none_or(|algorithm| algorithm == header.alg)
                && key.public.family().algorithms().contains(&header.alg)
        };
        self.keys.iter().filter(fits).map(|key| &key.public)
    }
}

fn signing_key(value: serde_json::Value) -> Option<Key> {
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    let public = DecodingKey::from_jwk(&jwk).ok()?;
    let algorithm =
        jwk.common.key_algorithm.map(|name| name.to_string().parse::<Algorithm>()).transpose().ok()?;
    let signs = matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature));
    signs.then_some(Key { id: jwk.common.key_id, algorithm, public })
}
