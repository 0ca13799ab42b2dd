//! The addresses that a hook leaves direct, although it records every other call. See [`crate::hook`].

use std::collections::BTreeSet;

use http::uri::Authority;
use serde::{Deserialize, Serialize};

/// The maximum length of the allowed addresses in bytes. They share a header with the routes.
pub const MAX_LIST: usize = 2048;

/// Whether `text` is `HOST:PORT`, without a scheme, a path or a wildcard.
pub fn is_address(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte));
    is_plain
        && text
            .parse::<Authority>()
            .is_ok_and(|address| !address.host().is_empty() && address.port_u16().is_some())
}

/// Snapshots store this with postcard, so the fields are a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DirectAddresses {
    /// `allowDirect`.
    pub allowed: Vec<String>,
    /// Each replica has a pod of its own, so a call within that pod is not repeated.
    pub in_pod: bool,
    /// The ports within the pod that an upstream names. Their calls are recorded.
    pub upstream_ports: BTreeSet<u16>,
}

impl DirectAddresses {
    /// Returns whether no address is direct.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The rules in the header [`ROUTES_HEADER`](super::ROUTES_HEADER). `pod_hosts` are the pod's names for itself.
    pub fn rules(&self, pod_hosts: &[String]) -> Vec<String> {
        let mut rules: Vec<_> = self.allowed.iter().map(|address| format!("-{address}")).collect();
        if self.in_pod {
            rules.extend(self.upstream_ports.iter().map(|port| format!("+localhost:{port}")));
            rules.extend(pod_hosts.iter().map(|host| format!("-{host}:*")));
        }
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_within_the_pod_comes_before_the_pod_and_after_allow_direct() {
        let hosts = ["localhost".into(), "10.0.0.7".into()];
        let mut direct =
            DirectAddresses { allowed: vec!["a:1".into()], in_pod: false, upstream_ports: [11434].into() };
        assert_eq!(direct.rules(&hosts), ["-a:1"]);
        direct.in_pod = true;
        assert_eq!(direct.rules(&hosts), ["-a:1", "+localhost:11434", "-localhost:*", "-10.0.0.7:*"]);
    }
}
