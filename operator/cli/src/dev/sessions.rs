//! Recognizes a divergence that comes from a session which a read created in one copy, and names the remedy.
//!
//! A cookie from a read is harmless if every copy accepts it, as with a signed one. So nothing is reported until a
//! command that carries it gets another response from the copy that served the read than from all the others.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::{HeaderMap, Method, header};
use sha2::{Digest, Sha256};

use crate::render::compare::difference::{Difference, Place};
use crate::render::compare::response::Response;
use crate::util::output::excerpt;

/// The number of cookies, and of requests with them, that are remembered.
const MAX_ENTRIES: usize = 512;
const NAME_LENGTH: usize = 80;
/// The query parameters in which Socket.IO and MCP's SSE transport name a session.
const SESSION_PARAMETERS: [&str; 3] = ["sid", "sessionid", "session_id"];
/// How SockJS ends the path of a message for a session.
const SOCKJS_SEND: &str = "/xhr_send";
const POLLING_ADVICE: &str = "The request names a session that not every copy has. Long-polling and SSE transports \
    open theirs with a GET, which reaches one copy, and ordering that GET would block all writes. Use a transport \
    without such a session: WebSockets, as with transports: [\"websocket\"] in Socket.IO, or stateless Streamable HTTP \
    in MCP. A WebSocket stays with one copy, so send writes as ordinary requests.";
const MCP_ADVICE: &str = "warning: the application opened an MCP session (Mcp-Session-Id). Such a session lives in \
    memory, so a restored copy lacks it, and it can expire in only some copies. Run the server without sessions, as in \
    docs/examples/recipes/README.md#an-mcp-server.";

/// The cookies that reads have set, and the requests that have brought them back.
#[derive(Clone, Debug, Default)]
pub(super) struct Sessions(Arc<Mutex<State>>);

/// Both lists are newest first.
#[derive(Debug, Default)]
struct State {
    /// By the hash of the cookie's name and value.
    cookies: VecDeque<([u8; 32], Source)>,
    /// By the request's method and path.
    uses: VecDeque<(String, Source)>,
    has_seen_mcp: bool,
}

/// The read that set a cookie.
#[derive(Clone, Debug)]
struct Source {
    cookie: String,
    method: Method,
    path: String,
    agent: String,
}

impl Sessions {
    /// Records the cookies in `agent`'s response to a request that was not ordered.
    pub(super) fn record_read(&self, method: &Method, path: &str, agent: &str, response: &HeaderMap) {
        for value in response.get_all(header::SET_COOKIE).iter().filter_map(|value| value.to_str().ok()) {
            let pair = value.split(';').next().unwrap_or_default();
            let Some((name, _)) = pair.split_once('=') else { continue };
            let cookie = excerpt(name.trim(), NAME_LENGTH);
            let source = Source { cookie, method: method.clone(), path: path.into(), agent: agent.into() };
            let mut state = self.state();
            // A later read may renew the cookie, but the first one created the session.
            if state.source_of(pair).is_none() {
                push(&mut state.cookies, (hash(pair), source));
            }
        }
    }

    /// Records the cookies of a request. Call it before the request is sent, and so before it can be compared.
    pub(super) fn record_request(&self, method: &Method, path: &str, request: &HeaderMap) {
        if method.is_safe() {
            return;
        }
        let values = request.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut state = self.state();
        for pair in values.flat_map(|value| value.split(';')) {
            if let Some(source) = state.source_of(pair).cloned() {
                push(&mut state.uses, (format!("{method} {path}"), source));
            }
        }
    }

    /// Advice for a command whose responses from the agents `names` differ, if a session is the likely cause.
    pub(super) fn explain(
        &self,
        method: &str,
        target: &str,
        names: &[&str],
        differences: &[Difference],
    ) -> Option<String> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if names_session(path, query) && differences.iter().any(|found| found.place == Place::Status) {
            return Some(POLLING_ADVICE.into());
        }
        let route = format!("{method} {path}");
        let state = self.state();
        let (_, source) = state
            .uses
            .iter()
            .find(|(used, source)| *used == route && stands_alone(&source.agent, names, differences))?;
        Some(source.advice())
    }

    /// Advice for the first command whose `responses` name an MCP session, even if they are equal.
    pub(super) fn notice_mcp(&self, responses: &[Response]) -> Option<&'static str> {
        responses.iter().find_map(|response| response.header("mcp-session-id"))?;
        let was_seen = std::mem::replace(&mut self.state().has_seen_mcp, true);
        (!was_seen).then_some(MCP_ADVICE)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn source_of(&self, pair: &str) -> Option<&Source> {
        let wanted = hash(pair);
        self.cookies.iter().find(|(known, _)| *known == wanted).map(|(_, source)| source)
    }
}

impl Source {
    fn advice(&self) -> String {
        let Self { cookie, method, path, agent } = self;
        let rule = format!("{method} {path}");
        let scope = if path == "/" { " A rule is a prefix, so this one orders every such read." } else { "" };
        format!(
            "The read {rule} set the cookie {cookie} in {agent}, and only that copy accepts it. If the cookie is \
             signed, give every copy the same signing key, not one that is drawn at start-up. If it names a session \
             that the application stores, the read changes state and needs a rule.{scope} Add that to the manifest, or \
             run decree dev again with these flags. --reset deletes the log, so pass it once:\n  --replicate '{}' \
             --reset",
            rule.replace('\'', r"'\''")
        )
    }
}

fn hash(pair: &str) -> [u8; 32] {
    Sha256::digest(pair.trim().as_bytes()).into()
}

fn push<T>(list: &mut VecDeque<T>, item: T) {
    list.truncate(MAX_ENTRIES - 1);
    list.push_front(item);
}

fn names_session(path: &str, query: &str) -> bool {
    let is_session = |name: &str| SESSION_PARAMETERS.iter().any(|known| name.eq_ignore_ascii_case(known));
    path.ends_with(SOCKJS_SEND)
        || query
            .split('&')
            .filter_map(|parameter| parameter.split_once('='))
            .any(|(name, _)| is_session(name))
}

/// Whether all copies but `agent` agree on a status, a cookie or a redirect that differs.
fn stands_alone(agent: &str, names: &[&str], differences: &[Difference]) -> bool {
    let Some(index) = names.iter().position(|name| *name == agent) else { return false };
    differences.iter().filter(|found| matches!(found.place, Place::Status | Place::Header(_))).any(|found| {
        let mut others =
            found.values.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, value)| value);
        others.next().is_some_and(|first| others.all(|value| value == first))
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    fn explain(sessions: &Sessions, target: &str, statuses: [&str; 3]) -> Option<String> {
        let difference = Difference { place: Place::Status, values: statuses.map(str::to_owned).into() };
        sessions.explain("POST", target, &["agent-0", "agent-1", "agent-2"], &[difference])
    }

    #[test]
    fn a_read_is_named_if_only_its_copy_accepts_its_cookie() {
        let sessions = Sessions::default();
        let set = headers(header::SET_COOKIE, "id=private; Path=/");
        sessions.record_read(&Method::GET, "/login", "agent-1", &set);
        sessions.record_read(&Method::GET, "/renew", "agent-1", &set);
        sessions.record_request(&Method::POST, "/login", &headers(header::COOKIE, "a=b; id=private"));
        sessions.record_request(&Method::POST, "/notes", &headers(header::COOKIE, "id=from-a-command"));
        let advice = explain(&sessions, "/login?next=/", ["403", "303", "403"]).unwrap();
        assert!(advice.starts_with("The read GET /login set the cookie id in agent-1"), "{advice}");
        assert!(advice.ends_with("\n  --replicate 'GET /login' --reset") && !advice.contains("private"));
        assert_eq!(explain(&sessions, "/login", ["500", "303", "303"]), None);
        assert_eq!(explain(&sessions, "/notes", ["403", "303", "403"]), None);
    }

    #[test]
    fn a_polling_session_is_recognized_by_its_url() {
        for (target, is_polling) in [
            ("/socket.io/?EIO=4&transport=polling&sid=abc", true),
            ("/echo/000/abc/xhr_send?t=1", true),
            ("/messages?sessionId=abc", true),
            ("/orders?side=left", false),
        ] {
            let advice = explain(&Sessions::default(), target, ["200", "400", "400"]);
            assert_eq!(advice.as_deref(), is_polling.then_some(POLLING_ADVICE), "{target}");
        }
    }
}
