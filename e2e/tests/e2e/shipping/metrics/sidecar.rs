//! Scrapes a real sidecar: the only member of a Raft group, with every feature that has metrics.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Result, anyhow};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use serde_json::{Value, json};

use super::process::{Process, free_addresses, http};

pub(super) fn scrape() -> Result<String> {
    let application = start_application()?;
    // The metrics of counters exist even while Redis does not respond.
    let redis = TcpListener::bind("127.0.0.1:0")?;
    let [api, health, replicate, peers] = free_addresses()?;

    let directory = tempfile::tempdir()?;
    let mut command = Process::command("decree-sidecar");
    command.args(["--pod", "agent", "--restart", "Container"]);
    for name in ["document", "state", "run"] {
        fs::create_dir(directory.path().join(name))?;
        command.arg(format!("--{name}")).arg(directory.path().join(name));
    }
    for (name, address) in [("api", api), ("health", health), ("replicate", replicate), ("peers", peers)] {
        command.arg(format!("--{name}={address}"));
    }
    let files = directory.path().join("document");
    let configuration = configuration(application, redis.local_addr()?, peers);
    fs::write(files.join(decree_wire::document::FILE), configuration.to_string())?;
    write_certificates(&files)?;

    let awaited = [
        "decree_proposals_total",
        "decree_snapshot_position",
        "kafka_consumer_lag_seconds",
        "decree_crdt_",
        "decree_trouble{",
    ];
    Process::start(&mut command, directory.path())?.scrape(health, &awaited, || {
        Ok(http().put(format!("http://{replicate}/key")).send("value").map(drop)?)
    })
}

/// Starts a server that responds to every request with 200.
fn start_application() -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let server = tiny_http::Server::from_listener(listener, None).map_err(|error| anyhow!(error))?;
    std::thread::spawn(move || {
        for request in server.incoming_requests() {
            let _ = request.respond(tiny_http::Response::empty(200));
        }
    });
    Ok(address)
}

fn configuration(application: SocketAddr, redis: SocketAddr, peers: SocketAddr) -> Value {
    let engine = json!({"namespace": "shop", "name": "policy"});
    json!({
        "level": 1,
        "engine": engine,
        "cluster": "test",
        "heartbeatMs": 1000,
        "classes": [{
            "name": "app",
            "port": application.port(),
            "overdueAfterMs": 30_000,
            "mode": {"replicate": {"rules": [{"methods": ["PUT"], "pathPrefix": "/"}], "reads": "Local"}},
        }],
        "group": {
            "name": "policy",
            "electionTimeoutMs": 1000,
            "heartbeatIntervalMs": 100,
            "identity": {"authorities": "ca.crt", "certificate": "own.crt", "key": "own.key"},
            "fixed": {
                "incarnation": "first",
                "members": [{"pod": "agent", "address": peers.to_string()}],
                "settings": {
                    "engine": engine,
                    "cluster": "test",
                    "level": 4,
                    "dedup": {"window": 1000, "outcomes": 100, "outcomeBytes": 1 << 20},
                    "classes": {"app": {"digest": "Outcome", "maxAttempts": 8}},
                },
            },
        },
        "snapshots": {"everyCommands": 1},
        "conflictFree": {"redis": {"url": format!("redis://{redis}")}, "aggregateEveryMs": 5000},
        "upstreams": [{"name": "model", "url": format!("http://{application}"), "timeoutMs": 2000}],
    })
}

fn write_certificates(directory: &Path) -> Result<()> {
    let ca_key = KeyPair::generate()?;
    let key = KeyPair::generate()?;
    let mut ca = CertificateParams::default();
    let mut leaf = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    leaf.subject_alt_names = vec![SanType::URI("decree://test/shop/policy/agent/1".try_into()?)];
    fs::write(directory.join("ca.crt"), ca.self_signed(&ca_key)?.pem())?;
    fs::write(directory.join("own.crt"), leaf.signed_by(&key, &Issuer::new(ca, ca_key))?.pem())?;
    Ok(fs::write(directory.join("own.key"), key.serialize_pem())?)
}
