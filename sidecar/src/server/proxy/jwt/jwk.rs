//! Reads one JSON Web Key (RFC 7517). Issuers often deviate from its encoding rules, so any unambiguous form is accepted.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

use super::report::quote;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
const RSA_ALGORITHMS: &[Algorithm] = {
    use Algorithm::{PS256, PS384, PS512, RS256, RS384, RS512};
    &[RS256, RS384, RS512, PS256, PS384, PS512]
};
/// The first byte of an elliptic curve point that has both coordinates (SEC 1).
const UNCOMPRESSED: u8 = 4;

/// A key that can verify signatures.
#[derive(Debug)]
pub(super) struct PublicKey {
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) key: DecodingKey,
}

pub(super) struct Jwk<'a>(pub(super) &'a Value);

impl Jwk<'_> {
    pub(super) fn id(&self) -> Option<String> {
        match &self.0["kid"] {
            Value::Number(number) => Some(number.to_string()),
            _ => self.text("kid").map(str::to_owned),
        }
    }

    /// Whether the issuer has published the key for another purpose than signatures.
    pub(super) fn is_for_encryption(&self) -> bool {
        let operations = self.0["key_ops"].as_array().map_or(&[][..], Vec::as_slice);
        let signs = |operation: &Value| operation == "verify" || operation == "sign";
        self.text("use").is_some_and(|purpose| purpose != "sig")
            || (!operations.is_empty() && !operations.iter().any(signs))
            || self.text("alg").is_some_and(|name| name.starts_with("RSA-OAEP") || name.starts_with("ECDH-"))
    }

    /// An error is a phrase that follows the key's name.
    pub(super) fn public_key(&self) -> Result<PublicKey, String> {
        let (key, supported) = match (self.text("kty"), self.text("crv")) {
            (Some("RSA"), _) => (self.rsa()?, RSA_ALGORITHMS),
            (Some("EC"), Some("P-256")) => (self.point(32)?, &[Algorithm::ES256][..]),
            (Some("EC"), Some("P-384")) => (self.point(48)?, &[Algorithm::ES384][..]),
            (Some("OKP"), Some("Ed25519")) => (self.ed25519()?, &[Algorithm::EdDSA][..]),
            (Some("EC" | "OKP"), _) => {
                return Err(format!("has the curve {}, not P-256, P-384 or Ed25519", quote(&self.0["crv"])));
            }
            _ => return Err(format!("has the type {}, not RSA, EC or OKP", quote(&self.0["kty"]))),
        };
        let algorithms = match self.text("alg") {
            None => supported.to_vec(),
            Some(name) => {
                // RFC 9864 has renamed it.
                let algorithm = if name == "Ed25519" { Some(Algorithm::EdDSA) } else { name.parse().ok() };
                let algorithm = algorithm.filter(|algorithm| supported.contains(algorithm));
                vec![
                    algorithm
                        .ok_or_else(|| format!("has the alg {}, not one of {supported:?}", quote(name)))?,
                ]
            }
        };
        Ok(PublicKey { algorithms, key })
    }

    /// The limits are those of `ring`, whose errors do not tell a bad key from a bad signature.
    fn rsa(&self) -> Result<DecodingKey, String> {
        let modulus = self.integer("n")?;
        let bits = modulus.len() * 8;
        if !(2048..=8192).contains(&bits) {
            return Err(format!("has {bits} bits, but an RSA key needs 2048 to 8192"));
        }
        let exponent = self.integer("e")?;
        let value = exponent.iter().fold(0_u64, |value, byte| value.saturating_mul(256) | u64::from(*byte));
        if !(3..1 << 33).contains(&value) || value.is_multiple_of(2) {
            return Err("has an unsupported RSA exponent".into());
        }
        Ok(DecodingKey::from_rsa_raw_components(&modulus, &exponent))
    }

    /// `size` is the number of bytes in a coordinate.
    fn point(&self, size: usize) -> Result<DecodingKey, String> {
        let mut point = vec![UNCOMPRESSED];
        for name in ["x", "y"] {
            let coordinate = self.integer(name)?;
            let padding = size.checked_sub(coordinate.len());
            let padding = padding.ok_or_else(|| format!("has more than {size} bytes in {name}"))?;
            point.extend(std::iter::repeat_n(0, padding));
            point.extend(coordinate);
        }
        Ok(DecodingKey::from_ec_der(&point))
    }

    fn ed25519(&self) -> Result<DecodingKey, String> {
        let point = self.bytes("x")?;
        if point.len() != 32 {
            return Err(format!("has {} bytes in x instead of 32", point.len()));
        }
        Ok(DecodingKey::from_ed_der(&point))
    }

    /// A big-endian integer without leading zeros. Some issuers add a sign byte, and others shorten a coordinate.
    fn integer(&self, name: &str) -> Result<Vec<u8>, String> {
        Ok(self.bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect())
    }

    /// Accepts both Base64 alphabets, with or without padding and line breaks.
    fn bytes(&self, name: &str) -> Result<Vec<u8>, String> {
        let text = self.text(name).ok_or_else(|| format!("has no {name}"))?;
        let text = text.replace('+', "-").replace('/', "_").replace(char::is_whitespace, "");
        BASE64.decode(text).map_err(|_| format!("has invalid Base64 in {name}"))
    }

    /// Some issuers write an empty string or `null` for a member that does not apply.
    fn text(&self, name: &str) -> Option<&str> {
        self.0[name].as_str().filter(|text| !text.is_empty())
    }
}
