//! Limits on the commands that one request to the application may carry.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The highest [`BatchLimits::max_commands`].
const MAX_COMMANDS: usize = 500;
/// The highest [`BatchLimits::max_bytes`]. The encoded batch must fit in the sidecar's memory.
const MAX_BYTES: usize = 1 << 20;

/// `agents[].apply.batch`. Its text form, for a flag, is `MAX_COMMANDS,MAX_BYTES`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct BatchLimits {
    /// Maximum number of commands.
    pub max_commands: usize,
    /// Maximum total size of their payloads. A larger command is delivered alone.
    pub max_bytes: usize,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { max_commands: 100, max_bytes: 256 << 10 }
    }
}

impl BatchLimits {
    /// Checks that both limits are in range.
    ///
    /// # Errors
    /// A message that begins with the field's name.
    pub fn validate(self) -> Result<Self, String> {
        if !(1..=MAX_COMMANDS).contains(&self.max_commands) {
            return Err(format!("maxCommands must be between 1 and {MAX_COMMANDS}"));
        }
        if !(1..=MAX_BYTES).contains(&self.max_bytes) {
            return Err(format!("maxBytes must be between 1 and {MAX_BYTES} (1Mi)"));
        }
        Ok(self)
    }
}

impl fmt::Display for BatchLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.max_commands, self.max_bytes)
    }
}

impl FromStr for BatchLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(commands, bytes): (&str, &str)| {
            Some(Self { max_commands: commands.parse().ok()?, max_bytes: bytes.parse().ok()? })
        };
        let limits = text.split_once(',').and_then(parse);
        limits.ok_or_else(|| format!("expected two numbers, such as {}", Self::default()))?.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_form_round_trips_and_is_validated() {
        let limits = BatchLimits { max_commands: 7, max_bytes: 900 };
        assert_eq!(limits.to_string().parse(), Ok(limits));
        for (text, word) in [
            ("100", "two"),
            ("1,1Mi", "two"),
            ("0,1", "maxCommands"),
            ("501,1", "maxCommands"),
            ("1,0", "maxBytes"),
        ] {
            assert!(text.parse::<BatchLimits>().unwrap_err().contains(word), "{text}");
        }
    }
}
