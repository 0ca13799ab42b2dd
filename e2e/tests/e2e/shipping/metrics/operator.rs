//! Scrapes a real operator, after it has reconciled an engine and a group and served both of its HTTPS routes.
//!
//! The fake API server makes most of that work fail, which is counted like a success.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};

use super::api_server::ApiServer;
use super::process::{Process, REQUEST_TIMEOUT, free_addresses};

const WEBHOOK_SECRET: &str = "/api/v1/namespaces/decree/secrets/decree-webhook-tls";
const WEBHOOK_HOST: &str = "decree-webhook.decree.svc";

pub(super) fn scrape() -> Result<String> {
    let api = ApiServer::start()?;
    api.objects().extend(objects());
    let directory = tempfile::tempdir()?;
    let kubeconfig = json!({
        "clusters": [{"name": "fake", "cluster": {"server": format!("http://{}", api.address)}}],
        "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
        "current-context": "fake",
    });
    fs::write(directory.path().join("kubeconfig"), kubeconfig.to_string())?;

    let [health, webhook] = free_addresses()?;
    let mut command = Process::command("decree-operator");
    command.env("KUBECONFIG", directory.path().join("kubeconfig")).args(["run", "--sidecar-image=sidecar"]);
    command.args([format!("--health-address={health}"), format!("--webhook-port={}", webhook.port())]);
    let awaited = ["decree_operator_reconcile_total", "decree_operator_group_reconcile_total"];
    Process::start(&mut command, directory.path())?.scrape(health, &awaited, || {
        ["/inject", decree_wire::issuance::PATH].into_iter().try_for_each(|path| post(&api, webhook, path))
    })
}

fn objects() -> [(String, Value); 3] {
    let custom = |kind: &str, spec: Value| {
        let metadata = json!({"namespace": "shop", "name": "policy", "uid": kind, "generation": 1});
        let path = format!("/apis/decree.dev/v1alpha1/namespaces/shop/{}s/policy", kind.to_lowercase());
        let condition = json!({
            "type": "LogEphemeral", "status": "True", "reason": "LogEphemeral", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let version = "decree.dev/v1alpha1";
        let status = json!({"conditions": [condition]});
        (
            path,
            json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec, "status": status}),
        )
    };
    let secret = json!({"metadata": {"namespace": "decree", "name": "decree-webhook-tls"}});
    [
        custom("DecisionEngine", json!({"consensusGroup": {"name": "policy"}, "agents": []})),
        custom("ConsensusGroup", json!({"voters": 3})),
        (WEBHOOK_SECRET.to_owned(), secret),
    ]
}

/// Sends an empty request to the webhook's port, and waits for the response.
fn post(api: &ApiServer, webhook: SocketAddr, path: &str) -> Result<()> {
    #[expect(deprecated, reason = "the product uses ring too")]
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(webhook_ca(api)?)
        .with_no_client_auth();
    let socket = TcpStream::connect(webhook)?;
    socket.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let mut stream =
        StreamOwned::new(ClientConnection::new(Arc::new(config), WEBHOOK_HOST.try_into()?)?, socket);
    write!(stream, "POST {path} HTTP/1.1\r\nhost: {WEBHOOK_HOST}\r\ncontent-length: 0\r\n\r\n")?;
    Ok(stream.read_exact(&mut [0])?)
}

/// The CA that the operator has stored in its Secret.
fn webhook_ca(api: &ApiServer) -> Result<RootCertStore> {
    let secret = api.objects()[WEBHOOK_SECRET].clone();
    let encoded = secret["data"]["ca.crt"].as_str().context("the Secret has no CA yet")?;
    // The PEM parser also serves as the decoder of the Secret's base64.
    let wrapped = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
    let pem = CertificateDer::from_pem_slice(wrapped.as_bytes())?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&pem)?)?;
    Ok(roots)
}
