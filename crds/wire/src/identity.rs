//! Identities of agents and the operator, encoded as URIs in their certificates.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const SCHEME: &str = "decree://";

/// An agent's identity: `decree://<cluster>/<namespace>/<engine>/<pod>/<uid>`. A certificate has exactly one
/// subject alternative name with this scheme.
///
/// It is a URI because pods have no stable DNS name, and a host name would not carry the engine or the UID.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Peer {
    /// UID of the cluster's `kube-system` namespace.
    pub cluster: String,
    /// Namespace of the pod and the engine.
    pub namespace: String,
    /// The engine's name.
    pub engine: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID. A recreated pod with the same name is a different peer.
    pub uid: String,
}

/// Error from parsing an identity URI.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid peer identity {0:?}: expected decree://CLUSTER/NAMESPACE/ENGINE/POD/UID")]
pub struct Error(String);

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cluster, namespace, engine, pod, uid } = self;
        write!(f, "{SCHEME}{cluster}/{namespace}/{engine}/{pod}/{uid}")
    }
}

impl FromStr for Peer {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = || Error(crate::shown::truncate(text));
        let parts: Vec<&str> = text.strip_prefix(SCHEME).ok_or_else(invalid)?.split('/').collect();
        let [cluster, namespace, engine, pod, uid] = parts.as_slice() else { return Err(invalid()) };
        if !parts.iter().all(|part| is_part(part)) {
            return Err(invalid());
        }
        let owned = |part: &&str| (*part).to_owned();
        let cluster = owned(cluster);
        let namespace = owned(namespace);
        let engine = owned(engine);
        Ok(Self { cluster, namespace, engine, pod: owned(pod), uid: owned(uid) })
    }
}

/// Accepts only characters of Kubernetes names and UIDs, so that a segment cannot contain a separator.
fn is_part(part: &str) -> bool {
    (1..=253).contains(&part.len())
        && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_'))
}

impl From<Peer> for String {
    fn from(peer: Peer) -> Self {
        peer.to_string()
    }
}

impl TryFrom<String> for Peer {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

/// The operator's identity: `decree://<cluster>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operator {
    /// UID of the cluster's `kube-system` namespace.
    pub cluster: String,
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}", self.cluster)
    }
}

impl FromStr for Operator {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let cluster = text.strip_prefix(SCHEME).filter(|part| is_part(part));
        cluster
            .map(|cluster| Self { cluster: cluster.to_owned() })
            .ok_or_else(|| Error(crate::shown::truncate(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_identity_round_trips_and_malformed_uris_are_rejected() {
        let text = "decree://c-1/shop/policy/opa-7c9-x/0b1f";
        let peer: Peer = text.parse().unwrap();
        assert_eq!(
            (peer.engine.as_str(), peer.uid.as_str(), peer.to_string().as_str()),
            ("policy", "0b1f", text)
        );
        for other in [
            "",
            "decree://",
            "decree://c/shop/policy/opa",
            "decree://c/shop/policy/opa/u/x",
            "decree://c/shop//opa/u",
            "decree://c/shop/a%2fb/opa/u",
            "https://c/shop/policy/opa/u",
        ] {
            assert!(other.parse::<Peer>().is_err(), "{other}");
        }
    }

    #[test]
    fn operator_and_agent_identities_do_not_parse_as_each_other() {
        let operator: Operator = "decree://c-1".parse().unwrap();
        assert_eq!((operator.cluster.as_str(), operator.to_string().as_str()), ("c-1", "decree://c-1"));
        assert!("decree://c-1".parse::<Peer>().is_err());
        for other in ["decree://", "decree://c-1/", "decree://c-1/shop/policy/opa/u", "https://c-1"] {
            assert!(other.parse::<Operator>().is_err(), "{other}");
        }
    }
}
