//! Decides which requests a restricted local API serves. No I/O.

use std::net::IpAddr;

use decree_wire::document::local_api::LocalApi;
use decree_wire::document::{Class, Mode};
use http::uri::Authority;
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
    /// Without a `token`, only the open routes can be used.
    pub(super) fn new(api: &LocalApi, class: Option<&Class>, token: Option<&str>) -> Self {
        let is_listed = |classes: &[String]| class.is_some_and(|class| classes.contains(&class.name));
        let has_apply = class.is_some_and(|class| matches!(class.mode, Mode::Apply { .. }));
        Self {
            token_hash: token.map(hash),
            commands: api.commands.as_deref().map_or(has_apply, is_listed),
            decisions: is_listed(&api.decisions),
        }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token_hash.is_some()
    }

    /// Whether a request for this path needs no token. A route that is not named here needs it.
    pub(crate) fn is_open(&self, path: &str) -> bool {
        match path.strip_prefix("/v1/").and_then(|rest| rest.split('/').next()) {
            Some("status" | "barrier" | "counters" | "sets" | "upstreams") => true,
            Some("commands") => self.commands,
            Some("decisions") => self.decisions,
            _ => false,
        }
    }

    /// Whether this `Authorization` header has the token.
    pub(crate) fn accepts(&self, authorization: &str) -> bool {
        authorization.split_once(' ').is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("bearer") && self.token_hash == Some(hash(token.trim()))
        })
    }
}

/// Whether nobody can point this `Host` at the sidecar through public DNS, as a web page does in DNS rebinding. That holds
/// for an IP address, a name below `localhost`, and a name without a dot.
pub(crate) fn is_local_host(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    let is_localhost = |label: &str| label.eq_ignore_ascii_case("localhost");
    !name.contains('.')
        || name.parse::<IpAddr>().is_ok()
        || name.trim_end_matches('.').rsplit('.').next().is_some_and(is_localhost)
}

pub(super) fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn only_the_token_is_accepted_and_none_if_the_sidecar_has_none() {
        let bearer = format!("Bearer {TOKEN}");
        let access = ApiAccess::new(&LocalApi::default(), None, Some(TOKEN));
        assert!(access.accepts(&bearer) && access.accepts(&bearer.to_lowercase()));
        for other in [TOKEN, "Bearer ", "Bearer short", &format!("Basic {TOKEN}")] {
            assert!(!access.accepts(other), "{other}");
        }
        let access = ApiAccess::new(&LocalApi::default(), None, None);
        assert!(!access.accepts(&bearer) && !access.accepts("Bearer "));
    }

    #[test]
    fn a_host_that_public_dns_could_resolve_is_not_local() {
        for host in
            ["localhost:7070", "LOCALHOST.", "a.localhost", "127.0.0.1:1", "[::ffff:127.0.0.1]:1", "sidecar"]
        {
            assert!(is_local_host(host), "{host}");
        }
        for host in ["shop.example", "localhost.example:7070", "127.0.0.1.example", "example.", "a b"] {
            assert!(!is_local_host(host), "{host}");
        }
    }
}
