//! Decides which requests a restricted local API serves. No I/O.

use decree_wire::document::local_api::{LocalApi, parse_token};
use sha2::{Digest, Sha256};

/// The restriction as it applies to this agent's class.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApiAccess {
    /// Hashes are compared, so that the time of a comparison reveals nothing about the token.
    token_hash: Option<[u8; 32]>,
    commands: bool,
    decisions: bool,
}

impl ApiAccess {
    /// A missing or invalid `token` is not an error, because the sidecar would then keep an unrestricted configuration.
    pub(super) fn new(api: &LocalApi, class: Option<&str>, token: Option<&[u8]>) -> Self {
        let token_hash = token.and_then(parse_token).map(hash);
        if token_hash.is_none() {
            tracing::warn!("the local API accepts no token, because its token file is missing or invalid");
        }
        let is_listed = |classes: &[String]| classes.iter().any(|listed| Some(listed.as_str()) == class);
        Self { token_hash, commands: is_listed(&api.commands), decisions: is_listed(&api.decisions) }
    }

    /// A secret that the engine's pods share, and that is not in the log.
    pub(crate) fn secret(&self) -> Option<[u8; 32]> {
        self.token_hash
    }

    /// Whether a request with this path and `Authorization` header may proceed. A route that is not named here needs
    /// the token.
    pub(crate) fn allows(&self, path: &str, authorization: Option<&str>) -> bool {
        let is_open = match path.strip_prefix("/v1/").and_then(|rest| rest.split('/').next()) {
            Some("status" | "barrier" | "counters" | "sets" | "upstreams") => true,
            Some("commands") => self.commands,
            Some("decisions") => self.decisions,
            _ => false,
        };
        is_open
            || authorization.and_then(|value| value.split_once(' ')).is_some_and(|(scheme, token)| {
                scheme.eq_ignore_ascii_case("bearer") && self.token_hash == Some(hash(token.trim()))
            })
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlisted_route_needs_the_token_and_an_invalid_token_file_opens_nothing() {
        let valid = "0123456789abcdef0123456789abcdef\n";
        for file in [Some(valid), Some("short"), Some(""), None] {
            let access = ApiAccess::new(&LocalApi::default(), None, file.map(str::as_bytes));
            let header = format!("bearer {}", file.unwrap_or_default().trim());
            for path in ["/v1/new", "/v2/status", "/v1/statuses", "/v1/commands"] {
                assert!(!access.allows(path, None), "{path}");
                assert_eq!(access.allows(path, Some(&header)), file == Some(valid), "{path} {file:?}");
            }
        }
    }
}
