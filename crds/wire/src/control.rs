//! Control entries, which Decree itself appends to the log between commands.

use serde::{Deserialize, Serialize};

use crate::PROTOCOL_LEVEL;
use crate::settings::Settings;
use crate::shown::truncate;
use crate::snapshot::SnapshotEntry;

/// A control entry. A replica halts at an unknown kind, because ignoring it could make the replica diverge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// Replica settings that apply from this position on.
    Settings(Settings),
    /// A read barrier. The agent that appended it serves a linearizable read once its replica reaches this
    /// position.
    Barrier(Barrier),
    /// A step in taking a snapshot. Needs [`SnapshotEntries`](crate::level::LogCapability::SnapshotEntries).
    Snapshot(SnapshotEntry),
    /// A kind from a newer version, or an unparsable value. The agent halts here.
    Unknown {
        /// The part of the type after `dev.decree.control.`.
        kind: String,
        /// Why the entry cannot be processed.
        reason: String,
    },
}

/// The value of a `barrier` control entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Barrier {
    /// The pod that appended the barrier. From protocol level 7 on, a space and a JSON note for the other agents
    /// may follow.
    pub agent: String,
}

/// Size limit for a control value. Decree never writes a larger one, and parsing it could exhaust memory.
const MAX_VALUE: usize = 256 << 10;

const SETTINGS: &str = "settings";
const BARRIER: &str = "barrier";
const SNAPSHOT: &str = "snapshot";

impl Control {
    /// Returns the kind as it appears in the record's type.
    pub fn kind(&self) -> &str {
        match self {
            Self::Settings(_) => SETTINGS,
            Self::Barrier(_) => BARRIER,
            Self::Snapshot(_) => SNAPSHOT,
            Self::Unknown { kind, .. } => kind,
        }
    }

    /// Encodes the record value as JSON.
    ///
    /// # Errors
    /// Fails if serialization fails or the entry is [`Control::Unknown`], which must never be appended.
    pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        match self {
            Self::Settings(settings) => serde_json::to_vec(settings),
            Self::Barrier(barrier) => serde_json::to_vec(barrier),
            Self::Snapshot(entry) => serde_json::to_vec(entry),
            Self::Unknown { kind, .. } => {
                Err(serde::ser::Error::custom(format!("control entry of unknown kind {kind:?}")))
            }
        }
    }

    /// Decodes a control entry. Invalid input yields [`Control::Unknown`].
    pub fn decode(kind: &str, value: &[u8]) -> Self {
        if value.len() > MAX_VALUE {
            return Self::unknown(
                kind,
                format!("the value is {} bytes, over the limit of {MAX_VALUE}", value.len()),
            );
        }
        let decoded = match kind {
            SETTINGS => serde_json::from_slice(value).map(Self::Settings),
            BARRIER => serde_json::from_slice(value).map(Self::Barrier),
            SNAPSHOT => serde_json::from_slice(value).map(Self::Snapshot),
            _ => return Self::unknown(kind, "this version of Decree does not support it".into()),
        };
        match decoded {
            Ok(Self::Settings(settings)) if settings.level() > PROTOCOL_LEVEL => Self::unknown(
                kind,
                format!("it needs protocol level {}, and this build has {PROTOCOL_LEVEL}", settings.level()),
            ),
            Ok(Self::Settings(settings)) => match settings.entropy_error() {
                Some(reason) => Self::unknown(kind, reason),
                None => Self::Settings(settings),
            },
            Ok(control) => control,
            Err(error) => {
                Self::unknown(kind, format!("the value cannot be parsed: {}", truncate(&error.to_string())))
            }
        }
    }

    fn unknown(kind: &str, reason: String) -> Self {
        Self::Unknown { kind: kind.to_owned(), reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_or_field_from_a_newer_version_decodes_as_unknown() {
        assert!(matches!(Control::decode("freeze", b"{}"), Control::Unknown { .. }));
        let later = br#"{"engine":{"namespace":"a","name":"b"},"cluster":"c","dedup":{"window":1,"outcomes":1,"outcomeBytes":1},"classes":{},"more":1}"#;
        assert!(matches!(Control::decode("settings", later), Control::Unknown { .. }));
    }

    #[test]
    fn settings_without_a_version_keep_their_original_encoding() {
        let old = br#"{"engine":{"namespace":"a","name":"b"},"cluster":"c","dedup":{"window":1,"outcomes":1,"outcomeBytes":1},"classes":{}}"#;
        let Control::Settings(settings) = Control::decode("settings", old) else {
            panic!("the settings were not decoded")
        };
        assert_eq!(settings.version, None);
        assert_eq!(serde_json::to_vec(&settings).unwrap(), old);
    }

    #[test]
    fn settings_above_this_builds_protocol_level_are_unknown() {
        let at = |level: u32| {
            let value = format!(
                r#"{{"engine":{{"namespace":"a","name":"b"}},"cluster":"c","level":{level},"dedup":{{"window":1,"outcomes":1,"outcomeBytes":1}},"classes":{{}}}}"#
            );
            Control::decode("settings", value.as_bytes())
        };
        assert!(matches!(at(PROTOCOL_LEVEL), Control::Settings(_)));
        assert!(
            matches!(at(PROTOCOL_LEVEL + 1), Control::Unknown { reason, .. } if reason.contains("level"))
        );
    }

    #[test]
    fn a_malformed_value_decodes_as_unknown_with_a_short_reason() {
        for value in [&b""[..], b"null", b"{}", b"\xff\x00", &[b'['; 100_000], &[b' '; 300_000]] {
            for kind in ["settings", "barrier", "freeze"] {
                let Control::Unknown { reason, .. } = Control::decode(kind, value) else {
                    panic!("{kind} {value:?} was decoded");
                };
                assert!(reason.len() < 200, "{reason}");
            }
        }
        let long = format!("{{\"{}\":1}}", "x".repeat(100_000));
        let Control::Unknown { reason, .. } = Control::decode("settings", long.as_bytes()) else { panic!() };
        assert!(reason.len() < 200, "{reason}");
    }

    #[test]
    fn an_unknown_kind_cannot_be_encoded() {
        assert!(Control::decode("freeze", b"{}").encode().is_err());
    }

    #[test]
    fn a_deterministic_class_needs_a_key_and_a_known_generator() {
        let text = r#"{"engine": {"namespace": "a", "name": "b"}, "cluster": "c", "level": 8,
            "dedup": {"window": 1, "outcomes": 1, "outcomeBytes": 1},
            "classes": {"x": {"digest": "None", "maxAttempts": 1, "extensions": {"deterministic": {"generator": 1}}}}}"#;
        let keyless: Settings = serde_json::from_str(text).unwrap();
        assert!(matches!(Control::decode(SETTINGS, text.as_bytes()), Control::Unknown { .. }));
        assert!(crate::record::encode_control(&Control::Settings(keyless.clone())).is_err());

        let keyed = keyless.clone().with_new_key();
        assert_eq!(keyed.clone().without_key(), keyless);
        let keyed = Control::Settings(keyed);
        let encoded = String::from_utf8(keyed.encode().unwrap()).unwrap();
        assert_eq!(Control::decode(SETTINGS, encoded.as_bytes()), keyed);
        let newer = encoded.replace(r#""generator":1"#, r#""generator":2"#);
        assert!(matches!(Control::decode(SETTINGS, newer.as_bytes()), Control::Unknown { .. }));
        let raised = newer.replace(r#""level":8"#, r#""level":11"#);
        assert!(matches!(Control::decode(SETTINGS, raised.as_bytes()), Control::Settings(_)));
        let unknown = raised.replace(r#""generator":2"#, r#""generator":3"#);
        assert!(matches!(Control::decode(SETTINGS, unknown.as_bytes()), Control::Unknown { .. }));

        let cases = [
            (16, 4, false),
            (17, 4, true),
            (17, 3, false),
            (19, 5, false),
            (20, 5, true),
            (20, 6, false),
            (21, 6, true),
            (21, 7, false),
            (22, 7, true),
            (22, 8, false),
        ];
        for (level, generator, is_known) in cases {
            let changed = encoded
                .replace(r#""level":8"#, &format!(r#""level":{level}"#))
                .replace(r#""generator":1"#, &format!(r#""generator":{generator}"#));
            let control = Control::decode(SETTINGS, changed.as_bytes());
            assert_eq!(matches!(control, Control::Settings(_)), is_known, "{changed}");
        }
    }
}
