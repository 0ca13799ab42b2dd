//! A command's call that bypasses the sidecar, as a [hook](crate::hook) reports it and an agent's status lists it.
//!
//! Every replica and every replay makes such a call. The sidecar advises fields and `decree dev` advises flags, and both
//! choose their advice by the call's [`Kind`].

use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::heartbeat::reason;
use crate::hook::hosts;
use crate::shown::{truncate, with_wildcards};

const TCP: &str = "tcp";
/// The scheme of a connection that the hook has refused.
const REFUSED: &str = "refused";
const MAX_HOST: usize = 253;
/// An address that commands call directly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DirectCall {
    /// `http` or `https`, `tcp` for a connection that no covered HTTP client made, or `refused`.
    pub scheme: String,
    /// The name that the application gave, in lower case. An IPv6 address has no brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The method and path of a command that made the call, with `*` for IDs.
    pub route: String,
    /// An upstream at this address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<String>,
    /// That upstream's `matchUrl`, if it is in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub match_url: Option<String>,
    /// It is a GET that only a new process made, so the log has no response to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cold: bool,
}

/// What decides the advice about a direct call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// The hook has refused the connection, so nothing was sent.
    Refused,
    /// See [`DirectCall::is_cold`].
    Cold,
    /// The host serves credentials or downloads. Each process needs its own at its own time, so they are never recorded.
    Cached,
    /// The hook routes calls to this address, but not this one.
    Missed {
        /// The upstream's name.
        upstream: &'a str,
        /// Its prefix.
        match_url: &'a str,
    },
    /// This upstream has the address as its `url`, but has no `matchUrl`.
    Unmatched(&'a str),
    /// Any other HTTP request.
    Http,
    /// Another protocol, or an HTTP client that the hook does not cover.
    Connection,
}

impl DirectCall {
    /// Parses the hook's line `SCHEME HOST PORT METHOD PATH`. The application can write anything there, and the host
    /// becomes part of a command line.
    pub fn parse(line: &str) -> Option<Self> {
        let mut fields = line.trim().splitn(4, ' ');
        let scheme = fields.next().filter(|scheme| ["http", "https", TCP, REFUSED].contains(scheme))?;
        let host = unbracketed(fields.next()?).to_ascii_lowercase();
        let port = fields.next()?.parse().ok().filter(|port| *port != 0)?;
        let is_name = (1..=MAX_HOST).contains(&host.len())
            && !host.starts_with('-')
            && host.chars().all(|character| character.is_alphanumeric() || "._-".contains(character));
        if !is_name && host.parse::<Ipv6Addr>().is_err() {
            return None;
        }
        let route = fields.next()?.split('?').next()?.replace(char::is_control, " ");
        let route = truncate(&with_wildcards(&route));
        Some(Self { scheme: scheme.into(), host, port, route, ..Self::default() })
    }

    /// `HOST:PORT`, as in `allowDirect`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.url_host(), self.port)
    }

    /// `SCHEME://HOST[:PORT]`, if a covered HTTP client made the call. Only then can the hook route it.
    pub fn origin(&self) -> Option<String> {
        match (self.scheme.as_str(), self.port) {
            ("http", 80) | ("https", 443) => Some(format!("{}://{}", self.scheme, self.url_host())),
            ("http" | "https", _) => Some(format!("{}://{}", self.scheme, self.address())),
            _ => None,
        }
    }

    fn url_host(&self) -> String {
        if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() }
    }

    /// Whether the call goes to the caller's own machine or pod.
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.host)
    }

    /// Whether the call names this host, in any case, and this port.
    pub fn names(&self, host: &str, port: u16) -> bool {
        self.port == port && self.host.eq_ignore_ascii_case(unbracketed(host))
    }

    /// Whether `address`, which is `HOST:PORT`, accepts the call. All loopback names count as one host.
    pub fn is_accepted_by(&self, address: &str) -> bool {
        let Some((host, port)) = address.rsplit_once(':') else { return false };
        let Ok(port) = port.parse() else { return false };
        self.names(host, port) || self.port == port && self.is_loopback() && is_loopback(host)
    }

    /// Classifies the call.
    pub fn kind(&self) -> Kind<'_> {
        match (self.upstream.as_deref(), self.match_url.as_deref()) {
            _ if self.scheme == REFUSED => Kind::Refused,
            _ if self.is_cold => Kind::Cold,
            (Some(upstream), Some(match_url)) => Kind::Missed { upstream, match_url },
            _ if hosts::serves_processes(&self.host) => Kind::Cached,
            (Some(upstream), None) => Kind::Unmatched(upstream),
            (None, _) if self.scheme == TCP => Kind::Connection,
            (None, _) => Kind::Http,
        }
    }

    /// The reason of the condition that reports the call.
    pub fn reason(&self) -> &'static str {
        if self.kind() == Kind::Refused { reason::CALL_REFUSED } else { reason::DIRECT_CALL }
    }

    /// What has happened, as a sentence. `replica` is the reader's word for one.
    pub fn describe(&self, replica: &str) -> String {
        let (route, address) = (&self.route, self.address());
        match self.kind() {
            Kind::Refused => format!(
                "{route} was refused a connection to {address}, because it cannot be recorded, and every {replica} and \
                 every replay would repeat it."
            ),
            Kind::Cold => format!(
                "{route} sent a GET to {address} only in a new process, so it went there directly, without a record."
            ),
            _ => format!(
                "{route} calls {address} directly, so every {replica} and every replay repeats that call."
            ),
        }
    }

    /// Why the hook has not routed a call to the address of `match_url`, as a sentence.
    pub fn explain_miss(&self, upstream: &str, match_url: &str) -> String {
        let cause = match self.origin() {
            None => "an upgrade, such as a WebSocket, or comes from a client that the hook does not cover",
            Some(origin) if origin == match_url => {
                "an upgrade, such as a WebSocket, or its command precedes that setting"
            }
            Some(_) => "for a URL outside that prefix, or an upgrade, such as a WebSocket",
        };
        format!("Upstream {upstream} records the calls under {match_url}, but this one is {cause}.")
    }
}

fn unbracketed(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// Whether `host` names the caller's own machine or pod.
pub fn is_loopback(host: &str) -> bool {
    match unbracketed(host).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(target: &str) -> DirectCall {
        DirectCall::parse(&format!("{target} POST /refunds\n")).unwrap()
    }

    #[test]
    fn a_report_gives_an_address_an_origin_and_a_route_without_ids() {
        for (target, address, origin) in [
            ("https API.example 443", "api.example:443", Some("https://api.example")),
            ("http bank_1 443", "bank_1:443", Some("http://bank_1:443")),
            ("http ::1 80", "[::1]:80", Some("http://[::1]")),
            ("tcp [fd00::5] 25", "[fd00::5]:25", None),
        ] {
            assert_eq!(
                (call(target).address().as_str(), call(target).origin().as_deref()),
                (address, origin)
            );
        }
        let found = DirectCall::parse("http a 80 PUT /v1/orders/17/\u{1b}x?key=secret").unwrap();
        assert_eq!(found.route, "PUT /v1/orders/*/ x");
    }

    #[test]
    fn a_malformed_report_is_ignored() {
        for line in [
            "",
            "http a 80",
            "ftp a 21 PUT /",
            "http a 0 PUT /",
            "http a;b 80 PUT /",
            "http --reset 80 PUT /",
        ] {
            assert_eq!(DirectCall::parse(line), None, "{line}");
        }
    }

    #[test]
    fn an_address_accepts_only_its_port_and_host_or_another_loopback_name() {
        assert!(call("https a.example 443").is_accepted_by("A.example:443"));
        assert!(call("tcp ::1 25").is_accepted_by("localhost:25"));
        for address in ["a.example:80", "b.a.example:443", "a.example", "localhost:443"] {
            assert!(!call("https a.example 443").is_accepted_by(address), "{address}");
        }
    }

    #[test]
    fn credentials_and_downloads_are_told_from_the_services_beside_them() {
        for host in [
            "169.254.169.254",
            "fd00:ec2::254",
            "metadata.google.internal.",
            "sts.eu-west-1.amazonaws.com",
            "oauth2.googleapis.com",
            "login.microsoftonline.com",
            "huggingface.co",
            "cdn-lfs-us-1.hf.co",
        ] {
            assert_eq!(call(&format!("https {host} 443")).kind(), Kind::Cached, "{host}");
        }
        for host in ["router.huggingface.co", "bedrock-runtime.us-east-1.amazonaws.com", "authors.example"] {
            assert_eq!(call(&format!("https {host} 443")).kind(), Kind::Http, "{host}");
        }
        assert_eq!(call("tcp smtp.example 587").kind(), Kind::Connection);
    }

    #[test]
    fn a_missed_call_is_blamed_on_its_path_only_if_the_prefix_could_exclude_it() {
        for (target, prefix, cause) in [
            ("https a 443", "https://a/v1", "outside that prefix"),
            ("https a 443", "https://a", "is an upgrade"),
            ("tcp a 443", "https://a/v1", "a client that the hook does not cover"),
        ] {
            assert!(call(target).explain_miss("llm", prefix).contains(cause), "{target} {prefix}");
        }
    }
}
