//! The header that tells the hook which of a command's calls to send through the sidecar.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::OnceLock;

use decree_wire::hook::{Capability, ROUTES_HEADER, route};
use decree_wire::position::Position;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;

use crate::app::Delivery;
use crate::protocol::calls::{Recording, span};

/// What a replica's settings cannot say, because it differs among pods.
#[derive(Debug)]
pub(crate) struct OwnAddresses {
    /// Where the application reaches the local API.
    api: SocketAddr,
    /// The rules that leave the sidecar's ports and the application's own direct.
    rules: Vec<String>,
    pod_hosts: Vec<String>,
}

impl OwnAddresses {
    /// `api` is the address on which the local API listens.
    pub(crate) fn new(mut api: SocketAddr, ports: &[u16], pod_ip: &str) -> Self {
        if api.ip().is_unspecified() {
            api.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let mut pod_hosts = vec!["localhost".to_owned()];
        match pod_ip.parse::<IpAddr>() {
            Ok(ip) if ip.is_ipv4() && !ip.is_loopback() => pod_hosts.push(ip.to_string()),
            Ok(ip) if !ip.is_loopback() => pod_hosts.push(format!("[{ip}]")),
            _ => {}
        }
        Self { api, rules: ports.iter().map(|port| format!("-localhost:{port}")).collect(), pod_hosts }
    }
}

#[derive(Debug, Default)]
pub(in crate::app::http) struct RouteHeaders {
    pub(in crate::app::http) own: OnceLock<OwnAddresses>,
    /// The header for the next delivery of each position.
    next: Mutex<BTreeMap<Position, String>>,
}

impl RouteHeaders {
    pub(in crate::app::http) fn prepare(&self, position: Position, recording: Recording<'_>) {
        let Some(own) = self.own.get() else { return };
        let mut entries = vec![own.api.to_string()];
        entries.extend(recording.routed.filter(|routes| !routes.is_empty()).map(route::list));
        if recording.records_all {
            entries.extend(recording.direct.map(|direct| direct.rules(&own.pod_hosts)).unwrap_or_default());
            entries.extend_from_slice(&own.rules);
        } else if entries.len() == 1 {
            return;
        }
        self.next.lock().insert(position, entries.join(" "));
    }

    /// Gives a delivery the routes that were prepared for it, and no others.
    ///
    /// A client that writes to the log directly can store any header. With this one, it could make the hook send the
    /// application's credentials to an address of its choice.
    pub(in crate::app::http) fn apply(&self, delivery: &Delivery<'_>, headers: &mut HeaderMap) {
        let Some(generator) = span::generator(delivery.command) else { return };
        let list = self.next.lock().remove(&delivery.place.position);
        if !Capability::Routes.is_in(generator) {
            return;
        }
        let supplied: Vec<_> = headers.keys().filter(|name| is_routes_header(name)).cloned().collect();
        for name in supplied {
            headers.remove(name);
        }
        if let Some(Ok(value)) = list.map(HeaderValue::try_from) {
            headers.insert(ROUTES_HEADER, value);
        }
    }
}

/// A WSGI server does not tell `decree_hook_routes` from `decree-hook-routes`.
fn is_routes_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.len() == ROUTES_HEADER.len()
        && name.split(|character: char| !character.is_ascii_alphanumeric()).eq(ROUTES_HEADER.split('-'))
}

#[cfg(test)]
mod tests {
    use decree_wire::attributes::name;
    use decree_wire::command::{Command, Identity};
    use decree_wire::delivery::Place;
    use decree_wire::position::Incarnation;

    use super::*;

    /// The values that reach the application, if a command of `generator` has the `stored` header names.
    fn delivered(routes: &RouteHeaders, generator: u32, stored: &[&'static str]) -> Vec<String> {
        let extensions = [(name::ENTROPY.into(), format!("{generator}:00"))].into();
        let command = Command { extensions, ..Command::default() };
        let identity = Identity { source: "s".into(), id: "i".into() };
        let place = Place { incarnation: &Incarnation("log".into()), position: Position(3), log_time: 0 };
        let mut headers = HeaderMap::new();
        for name in stored {
            headers.append(*name, HeaderValue::from_static("stored"));
        }
        routes.apply(&Delivery { command: &command, identity: &identity, place }, &mut headers);
        headers.values().map(|value| value.to_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn only_the_sidecar_supplies_routes_and_only_from_generator_7() {
        let headers = RouteHeaders::default();
        headers.own.get_or_init(|| OwnAddresses::new("0.0.0.0:7070".parse().unwrap(), &[8000], "fd00::7"));
        let routes =
            [("a", "https://a/v1"), ("b", "http://b:81")].map(|(name, url)| (name.into(), url.into())).into();
        let recording = Recording { routed: Some(&routes), ..Recording::default() };
        let stored = [ROUTES_HEADER, ROUTES_HEADER, "decree_hook.routes"];

        headers.prepare(Position(3), recording);
        assert_eq!(delivered(&headers, 7, &stored), ["127.0.0.1:7070 a=https://a/v1 b=http://b:81"]);
        assert_eq!(delivered(&headers, 7, &stored), [""; 0]);
        assert_eq!(delivered(&headers, 7, &["decree-hook-router"]), ["stored"]);

        let direct = decree_wire::hook::direct::DirectAddresses { in_pod: true, ..Default::default() };
        headers.prepare(
            Position(3),
            Recording { records_all: true, direct: Some(&direct), ..Recording::default() },
        );
        assert_eq!(
            delivered(&headers, 8, &stored),
            ["127.0.0.1:7070 -localhost:* -[fd00::7]:* -localhost:8000"]
        );

        headers.prepare(Position(3), recording);
        assert_eq!(delivered(&headers, 6, &[]), [""; 0]);
        assert!(headers.next.lock().is_empty());
    }
}
