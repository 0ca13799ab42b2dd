//! The header that tells the hook which of a command's calls to send through the sidecar.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::OnceLock;

use decree_wire::hook::route::{self, Routes};
use decree_wire::hook::{Capability, ROUTES_HEADER};
use decree_wire::position::Position;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;

use crate::app::Delivery;
use crate::protocol::calls::span;

#[derive(Debug, Default)]
pub(in crate::app::http) struct RouteHeaders {
    /// Where the application reaches the local API.
    api: OnceLock<SocketAddr>,
    /// The list for the next delivery of each position.
    next: Mutex<BTreeMap<Position, String>>,
}

impl RouteHeaders {
    /// Takes the address on which the local API listens.
    pub(in crate::app::http) fn set_api(&self, mut api: SocketAddr) {
        if api.ip().is_unspecified() {
            api.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        self.api.get_or_init(|| api);
    }

    pub(in crate::app::http) fn prepare(&self, position: Position, routes: &Routes) {
        self.next.lock().insert(position, route::list(routes));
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
        if let Some((api, list)) = self.api.get().zip(list)
            && let Ok(value) = HeaderValue::try_from(format!("{api} {list}"))
        {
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
        headers.set_api("0.0.0.0:7070".parse().unwrap());
        let routes =
            [("a", "https://a/v1"), ("b", "http://b:81")].map(|(name, url)| (name.into(), url.into()));
        let stored = [ROUTES_HEADER, ROUTES_HEADER, "decree_hook.routes"];

        headers.prepare(Position(3), &routes.clone().into());
        assert_eq!(delivered(&headers, 7, &stored), ["127.0.0.1:7070 a=https://a/v1 b=http://b:81"]);
        assert_eq!(delivered(&headers, 7, &stored), [""; 0]);
        assert_eq!(delivered(&headers, 7, &["decree-hook-router"]), ["stored"]);

        headers.prepare(Position(3), &routes.into());
        assert_eq!(delivered(&headers, 6, &[]), [""; 0]);
        assert!(headers.next.lock().is_empty());
    }
}
