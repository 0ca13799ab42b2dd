//! The restriction of the local API.

use serde::{Deserialize, Serialize};

/// The file beside the configuration with the bearer token for all routes. If it is missing or invalid, no token is
/// accepted.
pub const TOKEN_FILE: &str = "local-api-token";

const MIN_TOKEN_LENGTH: usize = 32;

/// Who may use a restricted local API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalApi {
    /// [`TOKEN_FILE`], which the sidecars of release 0.7.0 must be told.
    pub token: String,
    /// The classes that may propose and look up commands without the token. Default: those with `apply`.
    pub commands: Option<Vec<String>>,
    /// The classes that may stream the log without the token.
    pub decisions: Vec<String>,
}

impl Default for LocalApi {
    fn default() -> Self {
        Self { token: TOKEN_FILE.into(), commands: None, decisions: Vec::new() }
    }
}

/// The token in a file: at least 32 visible ASCII characters. Surrounding whitespace is ignored.
pub fn parse_token(bytes: &[u8]) -> Option<&str> {
    let token = std::str::from_utf8(bytes).ok()?.trim();
    (token.len() >= MIN_TOKEN_LENGTH && token.bytes().all(|byte| byte.is_ascii_graphic())).then_some(token)
}
