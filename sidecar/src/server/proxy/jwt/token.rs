//! Checks a bearer token's signature and claims. No I/O.

use decree_wire::document::jwt::Jwt;
use http::HeaderMap;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::Value;

use super::crypto;
use super::keys::KeySet;
use super::refusal::Refusal;
use super::report::quote;
use crate::server::header_names::single_value;

/// Tolerated difference between the issuer's clock and this one.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// A token that is not verified yet.
pub(super) struct Token<'a> {
    text: &'a str,
    header: Header,
}

impl<'a> Token<'a> {
    pub(super) fn parse(headers: &'a HeaderMap) -> Result<Self, Refusal> {
        let value =
            single_value(headers, "authorization").and_then(|value| value.to_str().ok()?.split_once(' '));
        let bearer = value.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let text = bearer.ok_or(Refusal::Missing)?.1.trim();
        let header = jsonwebtoken::decode_header(text).ok();
        let header = header.filter(|header| !AlgorithmFamily::Hmac.algorithms().contains(&header.alg));
        let header = header.ok_or(Refusal::Invalid("is not a JWT with a supported public-key signature: RS256 to RS512, PS256 to PS512, ES256, ES384 or EdDSA"))?;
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
            let error = match jsonwebtoken::decode::<Value>(self.text, key, &validation) {
                Ok(token) => {
                    return check_subject(token.claims["sub"].as_str().unwrap_or_default(), settings);
                }
                Err(error) => error,
            };
            return Err(match error.kind() {
                // Another response to an undecodable signature would reveal that the key exists.
                ErrorKind::InvalidSignature | ErrorKind::Base64(_) => continue,
                ErrorKind::ExpiredSignature => Refusal::Invalid("has expired"),
                ErrorKind::ImmatureSignature => Refusal::Invalid("is not valid yet"),
                ErrorKind::InvalidIssuer => self.wrong_claim("iss", keys, settings),
                ErrorKind::InvalidAudience => self.wrong_claim("aud", keys, settings),
                ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                    self.wrong_claim(name, keys, settings)
                }
                _ => Refusal::Invalid("has malformed claims"),
            });
        }
        Err(self.unknown_key(keys))
    }

    fn wrong_claim(&self, name: &str, keys: &KeySet, settings: &Jwt) -> Refusal {
        let expected = match name {
            "iss" => format!("the issuer {}", quote(&keys.issuer)),
            "aud" => format!("one of the audiences {}", quote(&settings.audiences)),
            "sub" => "a string there".into(),
            _ => "a Unix time there".into(),
        };
        Refusal::Claim { found: self.describe_claim(name), expected }
    }

    /// Names both issuers, because the usual cause is a token from another one.
    fn unknown_key(&self, keys: &KeySet) -> Refusal {
        let diagnosis = format!(
            "it has alg {:?}, kid {} and, unverified, {}. For the issuer {}, {}",
            self.header.alg,
            quote(&self.header.kid),
            self.describe_claim("iss"),
            quote(&keys.issuer),
            keys.explain_mismatch(&self.header),
        );
        Refusal::UnknownKey { diagnosis }
    }

    /// A phrase such as `aud "shop"` or `no aud`. Only for messages, because it does not verify the signature.
    fn describe_claim(&self, name: &str) -> String {
        let claims: Value = insecure_decode_claims(self.text).unwrap_or_default();
        match &claims[name] {
            Value::Null => format!("no {name}"),
            value => format!("{name} {}", quote(value)),
        }
    }
}

fn check_subject(subject: &str, settings: &Jwt) -> Result<String, Refusal> {
    // The application's server would trim the value, and so see another subject.
    if subject.is_empty() || subject.trim() != subject || subject.contains(char::is_control) {
        return Err(Refusal::Invalid("has a subject that a header cannot carry"));
    }
    if settings.allows(subject) { Ok(subject.into()) } else { Err(Refusal::Subject(subject.into())) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The vectors were signed with Python's `cryptography` package. Their RSA modulus has a sign byte.
    #[test]
    fn every_algorithm_accepts_its_signature_and_rejects_changed_claims() {
        let vectors: Value = serde_json::from_str(include_str!("vectors.json")).unwrap();
        let keys = KeySet::parse("id".into(), &vectors).unwrap();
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
            assert!(matches!(changed, Err(Refusal::UnknownKey { .. })), "{algorithm}: {changed:?}");
        }
    }
}
