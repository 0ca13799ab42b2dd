//! Derives each command's entropy from a secret key in the log's settings.
//!
//! The entropy is an HMAC-SHA256 of the command's original epoch and position. Each settings entry carries a new key
//! for the commands after it, so snapshots and every kind of recovery preserve the key.

use std::fmt;

use hmac::{Hmac, Mac};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::Sha256;

use crate::position::{Incarnation, Position};

/// Separates this use of the key from any later one.
const DOMAIN: &[u8] = b"decree entropy 1\0";

/// A random 256-bit key. Whoever knows it can compute every token that the application generates under it.
#[derive(Clone, PartialEq, Eq)]
pub struct EntropyKey([u8; 32]);

impl EntropyKey {
    /// Draws a key from the operating system.
    ///
    /// # Panics
    /// If the operating system has no source of randomness.
    pub fn random() -> Self {
        let mut key = [0; 32];
        getrandom::getrandom(&mut key).expect("the operating system provides randomness");
        Self(key)
    }

    /// The key itself, as 64 hexadecimal digits.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    /// The entropy of the command at `position`, as 64 hexadecimal digits. This derivation is a stored format.
    pub fn entropy(&self, incarnation: &Incarnation, position: Position) -> String {
        #[expect(clippy::missing_panics_doc, reason = "HMAC accepts a key of any length")]
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("any length is valid");
        let mac =
            mac.chain_update(DOMAIN).chain_update(position.0.to_be_bytes()).chain_update(&incarnation.0);
        hex::encode(mac.finalize().into_bytes())
    }
}

impl fmt::Debug for EntropyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EntropyKey(redacted)")
    }
}

impl Serialize for EntropyKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_hex())
    }
}

impl<'de> Deserialize<'de> for EntropyKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut key = [0; 32];
        // The message does not quote the text, which may be most of a key.
        hex::decode_to_slice(String::deserialize(deserializer)?, &mut key)
            .map_err(|_| de::Error::custom("an entropy key must have 64 hexadecimal digits"))?;
        Ok(Self(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entropy_matches_the_test_vector() {
        let key = EntropyKey(std::array::from_fn(|index| index as u8));
        assert_eq!(
            key.entropy(&Incarnation("log-1".into()), Position(7)),
            "8814813592ab4d912a18fc1226a90e8433c72d1cbd786e11d0f5b6b7e2018577"
        );
    }

    #[test]
    fn keys_are_random_round_trip_and_are_redacted_in_debug_output() {
        let key = EntropyKey::random();
        assert_ne!(key, EntropyKey::random());
        assert_eq!(serde_json::from_value::<EntropyKey>(serde_json::to_value(&key).unwrap()).unwrap(), key);
        assert_eq!(format!("{key:?}"), "EntropyKey(redacted)");
        let error = serde_json::from_str::<EntropyKey>("\"abcdef\"").unwrap_err().to_string();
        assert!(error.contains("64 hexadecimal digits") && !error.contains("abcdef"), "{error}");
    }
}
