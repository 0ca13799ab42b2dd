//! Hop-by-hop headers (RFC 9110 §7.6.1), which apply to one connection and must not be forwarded.

use http::{HeaderMap, header};

const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "proxy-authenticate",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "http2-settings",
];

/// Whether the lowercase `name` is hop-by-hop, either always or because `Connection` lists it.
pub(super) fn is_hop_by_hop(headers: &HeaderMap, name: &str) -> bool {
    let listed = || {
        headers
            .get_all(header::CONNECTION)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .any(|listed| listed.trim().eq_ignore_ascii_case(name))
    };
    // Removing these would change the meaning of the request, so a client cannot mark them hop-by-hop.
    let needed = matches!(name, "host" | "content-type" | "content-length" | "x-forwarded-for");
    HOP_BY_HOP.contains(&name) || (!needed && listed())
}

/// Removes all hop-by-hop headers.
pub(super) fn strip(headers: &mut HeaderMap) {
    let names: Vec<_> =
        headers.keys().filter(|name| is_hop_by_hop(headers, name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}
