//! Reports the addresses that commands call without going through the sidecar.
//!
//! The hook lists every such address, because it knows none of the settings. This module leaves out those that need no
//! warning, and finds the upstream that a call was probably meant for.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::SystemTime;

use decree_wire::direct_call::{DirectCall, Kind};
use decree_wire::heartbeat::Trouble;
use decree_wire::hook::route::Routes;
use parking_lot::Mutex;
use url::Url;

use super::status_files;

pub(super) const PREFIX: &str = "direct-";
const MAX_CALLS: usize = 32;
/// A heartbeat has room for the advice about one call, and for a few more addresses.
const MAX_OTHERS: usize = 4;

/// The settings that decide whether a call is reported, and with which advice.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// `app.deterministic.allowDirect`.
    pub(crate) accepted: Vec<String>,
    /// The name and `url` of each upstream.
    pub(crate) upstreams: Vec<(String, Url)>,
    /// The routes at the replica's position.
    pub(crate) routes: Routes,
    /// The GETs that the sidecar has sent without a record.
    pub(crate) cold: Vec<DirectCall>,
}

impl Settings {
    fn accepts(&self, call: &DirectCall) -> bool {
        self.accepted.iter().any(|address| call.is_accepted_by(address))
    }
}

/// The direct calls of one agent's application.
#[derive(Debug)]
pub(crate) struct DirectCalls {
    directory: PathBuf,
    /// The ports of the sidecar and of the application.
    own_ports: Vec<u16>,
    /// `None` outside a cluster.
    pod_ip: Option<IpAddr>,
    /// When each current prefix was first seen. An earlier call to its address is one that the prefix has fixed.
    routed_since: Mutex<BTreeMap<String, SystemTime>>,
}

impl DirectCalls {
    /// `directory` is the hook's status directory. Outside a cluster, `pod_ip` is a loopback address.
    pub(crate) fn new(directory: PathBuf, own_ports: Vec<u16>, pod_ip: &str) -> Self {
        let pod_ip = pod_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback());
        Self { directory, own_ports, pod_ip, routed_since: Mutex::default() }
    }

    /// The calls of the last hour. Those that only need to be accepted come last.
    pub(crate) fn current(&self, settings: &Settings) -> Vec<DirectCall> {
        let routed_since = self.update_routes(&settings.routes);
        let mut calls = Vec::new();
        for report in status_files::current(&self.directory, PREFIX) {
            let Some(mut call) = DirectCall::parse(&report.text) else { continue };
            find_upstream(&mut call, settings);
            let since = call.match_url.as_ref().and_then(|prefix| routed_since.get(prefix));
            let is_fixed = since.is_some_and(|since| report.written < *since);
            if !settings.accepts(&call) && (call.kind() == Kind::Refused || !is_fixed && !self.is_own(&call))
            {
                calls.push(call);
            }
        }
        calls.extend(settings.cold.iter().filter(|call| !settings.accepts(call)).cloned());
        calls.sort_by_key(|call| matches!(call.kind(), Kind::Cached | Kind::Cold));
        calls.truncate(MAX_CALLS);
        calls
    }

    fn update_routes(&self, routes: &Routes) -> BTreeMap<String, SystemTime> {
        let mut since = self.routed_since.lock();
        since.retain(|known, _| routes.values().any(|prefix| prefix == known));
        for prefix in routes.values() {
            since.entry(prefix.clone()).or_insert_with(SystemTime::now);
        }
        since.clone()
    }

    /// On a cluster, each replica has its own pod, so a call to another container there is not repeated. It is reported
    /// only if an upstream shows that its answers matter. Elsewhere, the replicas share their loopback.
    fn is_own(&self, call: &DirectCall) -> bool {
        let is_local = call.is_loopback() || self.pod_ip.is_some_and(|ip| call.host.parse() == Ok(ip));
        is_local && (self.own_ports.contains(&call.port) || self.pod_ip.is_some() && call.upstream.is_none())
    }
}

fn find_upstream(call: &mut DirectCall, settings: &Settings) {
    let is_named = |url: &Url| {
        url.host_str().zip(url.port_or_known_default()).is_some_and(|(host, port)| call.names(host, port))
    };
    let routed =
        settings.routes.iter().find(|(_, prefix)| Url::parse(prefix).is_ok_and(|url| is_named(&url)));
    let unrouted =
        settings.upstreams.iter().find(|(name, url)| is_named(url) && !settings.routes.contains_key(name));
    call.upstream = routed.map(|(name, _)| name).or(unrouted.map(|(name, _)| name)).cloned();
    call.match_url = routed.map(|(_, prefix)| prefix.clone());
}

/// One warning about the refused connections among `calls`, and one about the others.
pub(crate) fn troubles(calls: Vec<DirectCall>) -> impl Iterator<Item = Trouble> {
    let (refused, direct): (Vec<_>, Vec<_>) =
        calls.into_iter().partition(|call| call.kind() == Kind::Refused);
    trouble(&refused).into_iter().chain(trouble(&direct))
}

/// The warning about `calls`, with advice about the first.
fn trouble(calls: &[DirectCall]) -> Option<Trouble> {
    let (first, others) = calls.split_first()?;
    let mut message = format!("{} {}", first.describe("pod"), advise(first));
    if !others.is_empty() {
        let addresses: Vec<_> = others.iter().take(MAX_OTHERS).map(DirectCall::address).collect();
        let more = if others.len() > MAX_OTHERS { " and others" } else { "" };
        message += &format!(" Commands also call {}{more}.", addresses.join(", "));
    }
    Some(Trouble { reason: first.reason().into(), message })
}

fn advise(call: &DirectCall) -> String {
    let accept = format!("add \"{}\" to app.deterministic.allowDirect", call.address());
    let edit = |name: &str| format!("call http://127.0.0.1:7070/v1/upstreams/{name} instead");
    let remedy = match (call.kind(), call.origin()) {
        (Kind::Refused, _) => {
            return format!(
                "To have such an effect once, let a subscription send it. If repeating it is harmless, {accept}."
            );
        }
        (Kind::Cold, _) => {
            return format!("If that fills a cache, and every pod gets the same data, {accept}.");
        }
        (Kind::Cached, _) => {
            return format!(
                "That host serves credentials or downloads, which each process needs for itself, so {accept}."
            );
        }
        (Kind::Missed { upstream, match_url }, _) => call.explain_miss(upstream, match_url),
        (Kind::Unmatched(name), Some(_)) => format!(
            "To record it, give upstream {name} record: true and a matchUrl equal to its url, which needs generator 7, \
             or {}.",
            edit(name)
        ),
        (Kind::Unmatched(name), None) => format!(
            "The hook does not cover its client. To record it, give upstream {name} record: true, and {}.",
            edit(name)
        ),
        (Kind::Http, Some(origin)) => format!(
            "To record it, add {{name: NAME, url: \"{origin}\", matchUrl: \"{origin}\", record: true}} to spec.upstreams, \
             which needs generator 7."
        ),
        (Kind::Http | Kind::Connection, _) => {
            "Only HTTP calls can be recorded. To have such an effect once, let a subscription send it.".into()
        }
    };
    format!("{remedy} If it is harmless, or fetches credentials, {accept}.")
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::time::Duration;

    use tempfile::TempDir;

    use super::*;

    /// An agent whose hook has reported each `SCHEME HOST PORT`.
    fn reported(pod_ip: &str, targets: &[&str]) -> (TempDir, DirectCalls) {
        let directory = tempfile::tempdir().unwrap();
        for (index, target) in targets.iter().enumerate() {
            fs::write(directory.path().join(format!("direct-{index}")), format!("{target} POST /pay\n"))
                .unwrap();
        }
        let calls = DirectCalls::new(directory.path().into(), vec![7070], pod_ip);
        (directory, calls)
    }

    fn set_written(directory: &TempDir, time: SystemTime) {
        File::open(directory.path().join("direct-0")).unwrap().set_modified(time).unwrap();
    }

    fn with_upstream(url: &str) -> Settings {
        Settings { upstreams: vec![("llm".into(), url.parse().unwrap())], ..Settings::default() }
    }

    fn addresses(calls: &DirectCalls, settings: &Settings) -> Vec<String> {
        calls.current(settings).iter().map(DirectCall::address).collect()
    }

    fn message(target: &str, settings: &Settings) -> String {
        let (_directory, calls) = reported("10.0.0.5", &[target]);
        trouble(&calls.current(settings)).unwrap().message
    }

    #[test]
    fn a_call_is_reported_until_it_is_accepted_or_expires() {
        let (directory, calls) = reported("10.0.0.5", &["https bank.example 443"]);
        assert_eq!(addresses(&calls, &Settings::default()), ["bank.example:443"]);
        let accepted = Settings { accepted: vec!["bank.example:443".into()], ..Settings::default() };
        assert_eq!(trouble(&calls.current(&accepted)), None);
        set_written(&directory, SystemTime::now() - status_files::LIFETIME);
        assert_eq!(calls.current(&Settings::default()), []);
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn a_new_route_ends_the_warning_unless_a_later_call_misses_it() {
        let (directory, calls) = reported("10.0.0.5", &["https llm.example 443"]);
        let mut settings = with_upstream("https://llm.example/v1");
        assert_eq!(calls.current(&settings)[0].kind(), Kind::Unmatched("llm"));
        set_written(&directory, SystemTime::now() - Duration::from_secs(60));
        settings.routes.insert("llm".into(), "https://llm.example/v1".into());
        assert_eq!(calls.current(&settings), []);
        set_written(&directory, SystemTime::now() + Duration::from_secs(60));
        let message = trouble(&calls.current(&settings)).unwrap().message;
        assert!(
            message.contains("under https://llm.example/v1, but this one is for a URL outside"),
            "{message}"
        );
    }

    #[test]
    fn a_pods_other_containers_are_reported_only_as_upstreams() {
        let targets =
            ["http localhost 7070", "tcp 127.0.0.1 6379", "http 127.0.0.1 11434", "http 10.0.0.5 80"];
        let settings = with_upstream("http://127.0.0.1:11434");
        let (_directory, in_pod) = reported("10.0.0.5", &targets);
        assert_eq!(addresses(&in_pod, &settings), ["127.0.0.1:11434"]);
        let (_directory, local) = reported("127.0.0.1", &targets);
        assert_eq!(addresses(&local, &settings), ["127.0.0.1:6379", "127.0.0.1:11434", "10.0.0.5:80"]);
    }

    #[test]
    fn each_kind_of_call_gets_its_own_advice_and_the_field_that_accepts_it() {
        let settings = with_upstream("https://llm.example/v1/secret");
        for (target, advice) in [
            ("https bank.example 443", r#"matchUrl: "https://bank.example", record: true"#),
            ("https llm.example 443", "give upstream llm record: true and a matchUrl"),
            ("tcp llm.example 443", "does not cover its client"),
            ("tcp smtp.example 443", "subscription"),
        ] {
            let message = message(target, &settings);
            assert!(message.starts_with("POST /pay calls ") && message.contains(advice), "{message}");
            assert!(message.contains(".example:443\" to app.deterministic.allowDirect"), "{message}");
            assert!(!message.contains("secret"), "{message}");
        }
        let message = message("https sts.amazonaws.com 443", &settings);
        assert!(message.contains("allowDirect") && !message.contains("record"), "{message}");
    }

    #[test]
    fn links_and_malformed_files_are_ignored_and_credentials_come_last() {
        let (directory, calls) =
            reported("10.0.0.5", &["https sts.amazonaws.com 443", "nonsense", "http bank 80"]);
        fs::write(directory.path().join("other"), "http private 80 POST /").unwrap();
        std::os::unix::fs::symlink(directory.path().join("other"), directory.path().join("direct-link"))
            .unwrap();
        fs::create_dir(directory.path().join("direct-directory")).unwrap();
        let message = trouble(&calls.current(&Settings::default())).unwrap().message;
        assert!(message.starts_with("POST /pay calls bank:80 "), "{message}");
        assert!(message.ends_with(" Commands also call sts.amazonaws.com:443."), "{message}");
    }
}
