//! Checks a bearer token's signature and claims. No I/O.

use decree_wire::document::jwt::Jwt;
use http::HeaderMap;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde::Deserialize;

use super::crypto;
use super::keys::KeySet;
use super::refusal::Refusal;
use crate::server::header_names::single_value;

/// Tolerated difference between the issuer's clock and this one.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// A token that is not verified yet.
pub(super) struct Token<'a> {
    text: &'a str,
    header: Header,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
}

impl<'a> Token<'a> {
    pub(super) fn parse(headers: &'a HeaderMap) -> Result<Self, Refusal> {
        let value =
            single_value(headers, "authorization").and_then(|value| value.to_str().ok()?.split_once(' '));
        let bearer = value.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let text = bearer.ok_or(Refusal::Missing)?.1.trim();
        let header = jsonwebtoken::decode_header(text).ok();
        let header = header.filter(|header| !AlgorithmFamily::Hmac.algorithms().contains(&header.alg));
        let header = header.ok_or(Refusal::Invalid("is not a JWT with a supported public-key signature"))?;
        if header.crit.is_some() {
            return Err(Refusal::Invalid("requires an unsupported extension"));
        }
        Ok(Self { text, header })
    }

    /// Returns the subject, which is a valid header value.
    pub(super) fn verify(&self, keys: &KeySet, settings: &Jwt) -> Result<String, Refusal> {
        crypto::install();
        let mut validation = Validation::new(self.header.alg);
        validation.leeway = CLOCK_SKEW_SECONDS;
        validation.validate_nbf = true;
        // The library skips a claim that is absent or has the wrong type, unless it is required.
        validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
        validation.set_issuer(&[&keys.issuer]);
        validation.set_audience(&settings.audiences);
        for key in keys.candidates(&self.header) {
            let error = match jsonwebtoken::decode::<Claims>(self.text, key, &validation) {
                Ok(token) => return check_subject(token.claims.sub, settings),
                Err(error) => error,
            };
            return Err(Refusal::Invalid(match error.kind() {
                ErrorKind::InvalidSignature => continue,
                ErrorKind::ExpiredSignature => "has expired",
                ErrorKind::ImmatureSignature => "is not valid yet",
                ErrorKind::InvalidIssuer => "names another issuer",
                ErrorKind::InvalidAudience => "has none of replicate.authorize.jwt.audiences",
                _ => "is malformed, or lacks one of the claims iss, sub, aud and exp",
            }));
        }
        Err(Refusal::UnknownKey)
    }
}

fn check_subject(subject: String, settings: &Jwt) -> Result<String, Refusal> {
    // The application's server would trim the value, and so see another subject.
    if subject.is_empty() || subject.trim() != subject || subject.contains(char::is_control) {
        return Err(Refusal::Invalid("has a subject that a header cannot carry"));
    }
    if settings.allows(&subject) { Ok(subject) } else { Err(Refusal::Subject(subject)) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The vectors were signed with Python's `cryptography` package. Their RSA modulus has a sign byte.
    #[test]
    fn every_algorithm_accepts_its_signature_and_rejects_changed_claims() {
        let vectors: Value = serde_json::from_str(include_str!("vectors.json")).unwrap();
        let keys = KeySet::new("id".into(), serde_json::from_value(vectors.clone()).unwrap());
        let settings: Jwt = serde_json::from_value(json!({"audiences": ["a"], "subjects": ["bob"]})).unwrap();
        let verify = |token: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("authorization", format!("bearer {token}").parse().unwrap());
            Token::parse(&headers).unwrap().verify(&keys, &settings)
        };
        for (algorithm, token) in vectors["tokens"].as_object().unwrap() {
            let token = token.as_str().unwrap();
            assert_eq!(verify(token).unwrap(), "bob", "{algorithm}");
            // Three spaces before the claims.
            let changed = verify(&token.replacen('.', ".ICAg", 1));
            assert!(matches!(changed, Err(Refusal::UnknownKey)), "{algorithm}: {changed:?}");
        }
    }
}
