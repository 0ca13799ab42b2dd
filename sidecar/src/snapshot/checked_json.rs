//! Small, versioned documents that carry their own checksum: one line of JSON, then its SHA-256.
//!
//! Each format only adds to the one before, so one decoder reads them all.
//!
//! | Format | Adds to a manifest |
//! | --- | --- |
//! | 2 | `events` |
//! | 3 | `originOf` |
//! | 4 | `events.pending` |
//! | 5 | The state `blocks` |
//! | 6 | Commands with routes, or with streamed or large responses |

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::error::Error;

/// The version of the snapshot format, which covers these documents and the parts that they reference.
const FORMAT: u32 = 6;
const OLDEST_FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    content: T,
}

pub(crate) fn encode<T: Serialize>(content: &T) -> Result<Bytes, Error> {
    let json = serde_json::to_string(&Versioned { format: FORMAT, content }).map_err(Error::failed)?;
    Ok(format!("{json}\n{:x}\n", Sha256::digest(&json)).into())
}

/// Decodes the file `name`. An intact file in another format is not reported as damaged.
pub(crate) fn decode<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T, Error> {
    let lines = std::str::from_utf8(bytes).ok().and_then(|text| text.strip_suffix('\n')?.split_once('\n'));
    let intact = lines.filter(|(json, sum)| format!("{:x}", Sha256::digest(json)) == *sum);
    let (json, _) = intact.ok_or_else(|| Error::Damaged(name.to_owned()))?;
    let unreadable = |error: serde_json::Error| Error::Failed(format!("cannot parse {name}: {error}"));
    let Versioned::<serde_json::Value> { format, content } =
        serde_json::from_str(json).map_err(unreadable)?;
    if !(OLDEST_FORMAT..=FORMAT).contains(&format) {
        return Err(Error::Failed(format!("{name} has snapshot format {format}; upgrade this sidecar")));
    }
    serde_json::from_value(content).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_flipped_byte_is_damage_but_a_newer_format_is_not() {
        let intact = encode(&["a\nb"]).unwrap();
        assert_eq!(decode::<Vec<String>>("m", &intact), Ok(vec!["a\nb".into()]));
        for at in 0..intact.len() {
            let mut flipped = intact.to_vec();
            flipped[at] ^= 1;
            assert_eq!(decode::<Vec<String>>("m", &flipped), Err(Error::Damaged("m".into())));
        }
        let json = r#"{"format":7,"content":[]}"#;
        let newer = decode::<Vec<String>>("m", format!("{json}\n{:x}\n", Sha256::digest(json)).as_bytes());
        assert_eq!(newer, Err(Error::Failed("m has snapshot format 7; upgrade this sidecar".into())));
    }
}
