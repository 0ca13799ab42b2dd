//! The configuration files of a static group's sidecars.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::identity::Peer;
use serde_json::{Value, json};

use crate::ca::CertificateAuthority;

/// Creates the directories `document`, `state` and `run` in `directory`, and writes the agent's configuration.
pub(crate) fn install(
    directory: &Path,
    config: &Value,
    authority: &CertificateAuthority,
    peer: &Peer,
) -> Result<()> {
    for name in ["document", "state", "run"] {
        std::fs::create_dir_all(directory.join(name))?;
    }
    let (certificate, key) = authority.sign(peer)?;
    for (file, text) in [
        ("ca.crt", &authority.certificate),
        ("own.crt", &certificate),
        ("own.key", &key),
        (decree_wire::document::FILE, &config.to_string()),
    ] {
        std::fs::write(directory.join("document").join(file), text)?;
    }
    Ok(())
}

pub(crate) fn pod(n: usize) -> String {
    format!("bench-{n}")
}

pub(crate) fn peer(n: usize) -> Peer {
    let [cluster, namespace, engine] = ["bench"; 3].map(str::to_owned);
    Peer { cluster, namespace, engine, pod: pod(n), uid: n.to_string() }
}

pub(crate) fn config(members: &[Value], application: SocketAddr) -> Value {
    let engine = json!({"namespace": "bench", "name": "bench"});
    json!({
        "level": PROTOCOL_LEVEL,
        "engine": engine,
        "cluster": "bench",
        "group": {
            "name": "bench",
            "electionTimeoutMs": 1000,
            "heartbeatIntervalMs": 100,
            "identity": {"authorities": "ca.crt", "certificate": "own.crt", "key": "own.key"},
            "fixed": {
                "incarnation": "bench",
                "members": members,
                "settings": {
                    "level": PROTOCOL_LEVEL,
                    "engine": engine,
                    "cluster": "bench",
                    "dedup": {"window": 1_000_000, "outcomes": 10_000, "outcomeBytes": 64 << 20},
                    "classes": {"bench": {"digest": "Outcome", "maxAttempts": 8}},
                },
            },
        },
        "classes": [{
            "name": "bench",
            "port": application.port(),
            "overdueAfterMs": 30_000,
            "mode": {"apply": {"path": "/"}},
        }],
        "heartbeatMs": 1000,
    })
}
