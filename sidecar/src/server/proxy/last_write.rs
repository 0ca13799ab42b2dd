//! Read-your-writes consistency. The response to a command carries a token with its position, and a request that
//! brings the token back waits until this agent has applied that command.
//!
//! Any client can make up a token. That delays only its own request: a position of another epoch or beyond the
//! committed head is ignored, and the wait never keeps commands with keys from overlapping.

use std::ops::Range;
use std::time::Duration;

use decree_wire::attributes::header::{DUPLICATE, LAST_WRITE};
use decree_wire::position::Position;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};
use tokio::time::timeout;

use super::forwarded_for::original_scheme;
use crate::agent::{Agent, Engine};
use crate::proposal::barrier;
use crate::server::prefer;
use crate::server::problem::Problem;

mod token;

use token::Token;
pub(super) use token::move_cookies_to_header;

/// How long a request waits for the client's last write, unless it has `Prefer: wait`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for a command with a streamed response. That may run for minutes, while the client reads.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it then waits for the command's handler. The client may be polling the job that the handler runs.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(1);

/// The current epoch, if the engine has turned tokens on.
fn epoch(agent: &Agent, engine: &Engine) -> Option<u64> {
    if !agent.features().reads_own_writes() {
        return None;
    }
    engine.replica.with_progress(|progress| progress.incarnation.as_ref().map(token::epoch_of))
}

/// A write that a request must see.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastWrite(Token);

impl LastWrite {
    /// Returns `None` if the request need not wait.
    pub(super) fn pending(agent: &Agent, engine: &Engine, headers: &HeaderMap) -> Option<Self> {
        if !headers.contains_key(LAST_WRITE) {
            return None;
        }
        let token = Token::find(headers, epoch(agent, engine)?)?;
        let write = Self(token);
        let is_applied = engine.replica.with_progress(|progress| progress.next > token.position)
            && engine.replica.has_effects(&write.command(), None) == Ok(true);
        (!is_applied).then_some(write)
    }

    fn command(self) -> Range<Position> {
        self.0.position..Position(self.0.position.0.saturating_add(1))
    }

    /// Waits until this agent has applied the write.
    ///
    /// # Errors
    /// Returns 503 after the timeout, so that a retry can reach a pod that does not lag.
    pub(super) async fn wait(self, engine: &Engine, headers: &HeaderMap) -> Result<(), Problem> {
        let limit = if prefer::has_default_wait(headers) { WAIT_TIMEOUT } else { prefer::timeout(headers) };
        self.wait_up_to(engine, limit).await.map_err(|error| match error {
            barrier::Error::Late => Problem::unavailable(format!(
                "this agent has not applied your last write, at position {}; try again",
                self.0.position
            )),
            error => error.into(),
        })?;
        match timeout(limit.min(HANDLER_TIMEOUT), engine.replica.wait_for_effects(self.command(), None)).await
        {
            Ok(Err(trouble)) => Err(Problem::from_trouble(&trouble)),
            Ok(Ok(())) | Err(_) => Ok(()),
        }
    }

    async fn wait_up_to(self, engine: &Engine, limit: Duration) -> Result<(), barrier::Error> {
        let Token { position, is_streamed, .. } = self.0;
        if !is_streamed {
            return engine.barriers.wait_for_write(position, limit).await;
        }
        let stream_limit = limit.min(STREAM_TIMEOUT);
        match engine.barriers.wait_for_write(position, stream_limit).await {
            Err(barrier::Error::Late) if engine.replica.log().has_keys() => Ok(()),
            // The stream may still be running, but the client's earlier writes have finished.
            Err(barrier::Error::Late) => {
                let previous = Position(position.0.saturating_sub(1));
                engine.barriers.wait_for_write(previous, limit.saturating_sub(stream_limit)).await
            }
            result => result,
        }
    }
}

/// Adds the token to the response to one command. The stored outcome never has it.
#[derive(Debug)]
pub(super) struct Issuer {
    epoch: u64,
    cookie_name: String,
    is_secure: bool,
    is_safe_method: bool,
    /// The client's token, if it also covers all earlier commands.
    covering: Option<Token>,
}

impl Issuer {
    /// Returns `None` unless the engine has turned tokens on.
    pub(super) fn new(agent: &Agent, engine: &Engine, request: &Parts) -> Option<Self> {
        let epoch = epoch(agent, engine)?;
        Some(Self {
            epoch,
            cookie_name: token::cookie_name(&engine.name),
            is_secure: original_scheme(&request.headers) == "https",
            is_safe_method: request.method.is_safe(),
            covering: if engine.replica.log().has_keys() {
                None
            } else {
                Token::find(&request.headers, epoch)
            },
        })
    }

    /// For a command that this agent has applied.
    pub(super) fn add_token(&self, response: &mut HeaderMap, position: Position) {
        self.add(response, Token { epoch: self.epoch, position, is_streamed: false });
    }

    /// For a command that is still running.
    pub(super) fn add_streamed_token(&self, response: &mut HeaderMap, position: Position) {
        self.add(response, Token { epoch: self.epoch, position, is_streamed: true });
    }

    fn add(&self, response: &mut HeaderMap, token: Token) {
        // A cache would replace other clients' tokens with this one, or refuse to store the response.
        if self.is_safe_method && is_for_shared_caches(response) {
            return;
        }
        let token = match self.covering {
            // A retry of an old command must not take back the promise for a later one.
            Some(later) if later.position > token.position && response.contains_key(DUPLICATE) => later,
            _ => token,
        };
        if let Ok(value) = HeaderValue::try_from(token.to_string()) {
            response.insert(LAST_WRITE, value);
        }
        if let Ok(cookie) = HeaderValue::try_from(token.cookie(&self.cookie_name, self.is_secure)) {
            response.append(header::SET_COOKIE, cookie);
        }
    }
}

/// Whether the application invites shared caches to reuse the response.
fn is_for_shared_caches(response: &HeaderMap) -> bool {
    let has_directive = |names: &[&str]| {
        let values =
            response.get_all(header::CACHE_CONTROL).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|directive| {
            let name = directive.split('=').next().unwrap_or_default().trim();
            names.iter().any(|wanted| name.eq_ignore_ascii_case(wanted))
        })
    };
    let is_cacheable =
        has_directive(&["public", "max-age", "s-maxage"]) || response.contains_key(header::EXPIRES);
    is_cacheable && !has_directive(&["private", "no-store", "no-cache"])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issuer() -> Issuer {
        Issuer {
            epoch: 0xa,
            cookie_name: "c".into(),
            is_secure: false,
            is_safe_method: false,
            covering: None,
        }
    }

    /// The headers of a response to the command at position 5, if the application's only header is this one.
    fn respond(issuer: &Issuer, name: &'static str, value: &'static str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_static(value));
        issuer.add_token(&mut headers, Position(5));
        headers
    }

    #[test]
    fn the_cookie_follows_the_applications_own() {
        let headers = respond(&Issuer { is_secure: true, ..issuer() }, "set-cookie", "id=x");
        let cookies: Vec<_> =
            headers.get_all("set-cookie").iter().map(|value| value.to_str().unwrap()).collect();
        assert_eq!(
            cookies,
            ["id=x", "c=000000000000000a.5; Path=/; Max-Age=300; HttpOnly; SameSite=Lax; Secure"]
        );
    }

    #[test]
    fn only_a_duplicate_keeps_the_clients_later_token() {
        let covering = Some(Token { epoch: 0xa, position: Position(9), is_streamed: false });
        let issuer = Issuer { covering, ..issuer() };
        assert_eq!(respond(&issuer, DUPLICATE, "true")[LAST_WRITE], "000000000000000a.9");
        assert_eq!(respond(&issuer, "etag", "1")[LAST_WRITE], "000000000000000a.5");
    }

    #[test]
    fn a_replicated_get_that_caches_may_share_has_no_token() {
        let get = Issuer { is_safe_method: true, ..issuer() };
        for (name, value, has_token) in [
            ("cache-control", "Public, max-age=60", false),
            ("expires", "Fri, 01 Jan 2100 00:00:00 GMT", false),
            ("cache-control", "max-age=0, private", true),
            ("etag", "1", true),
        ] {
            assert_eq!(respond(&get, name, value).contains_key("set-cookie"), has_token, "{value}");
            assert!(respond(&issuer(), name, value).contains_key("set-cookie"), "{value}");
        }
    }
}
