//! OPA with token authentication.

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use serde_json::json;

use super::session::until;
use super::{send, start, state_hashes, wait_state_changed};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/opa");
const WRITER: (&str, &str) = ("authorization", "Bearer writer-token");
const READER: (&str, &str) = ("authorization", "Bearer reader-token");

#[test]
#[ignore = "needs OPA: cargo verify"]
fn authenticated_large_and_form_requests_work_and_a_direct_write_is_noticed() -> Result<()> {
    let parts = Parts::locate()?;
    let directory = tempfile::tempdir()?;
    parts.ensure_opa(&Progress::new())?;
    let manifests = format!("{EXAMPLE}/engine.yaml");
    let policy = format!("{EXAMPLE}/authz.rego");
    let opa = parts.opa_binary().display().to_string();
    let command = "env WRITER_TOKEN=writer-token READER_TOKEN=reader-token";
    let flags = "run --server --addr=127.0.0.1:{port} --authentication=token --authorization=basic \
                 --log-level=error --disable-telemetry";
    let command = command.split(' ').chain([opa.as_str()]).chain(flags.split(' ')).chain([policy.as_str()]);
    let session =
        start(directory.path(), &["-f", &manifests, "--"].into_iter().chain(command).collect::<Vec<_>>())?;
    let url = &session.url;

    for (headers, status) in [(&[][..], 401), (&[READER], 401), (&[WRITER], 204)] {
        let reply = send(url, "PUT", "/v1/data/shop/open", headers, "true")?;
        ensure!(
            reply.status == status && reply.header("decree-position").is_some() == (status == 204),
            "{reply:?}"
        );
    }
    let document = json!(vec!["x".repeat(100); 30_000]).to_string();
    let reply = send(url, "PUT", "/v1/data/shop/items", &[WRITER], &document)?;
    ensure!(document.len() > 3_000_000 && reply.status == 204, "{reply:?}");

    // `curl -d` sends a form. The timers in the response differ between the replicas.
    let form = [READER, ("content-type", "application/x-www-form-urlencoded"), ("decree-read", "barrier")];
    let reply = send(url, "POST", "/v1/data/shop/open?metrics=true", &form, r#"{"input": {}}"#)?;
    ensure!(reply.json()?["result"] == true && reply.header("decree-position").is_none(), "{reply:?}");

    let mut agents = session.settled()?;
    ensure!(agents.iter().all(|(_, replica)| replica["digest"] == agents[0].1["digest"]), "{agents:?}");
    let hashes = state_hashes(&session)?;
    ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    let (damaged, _) = agents.remove(1);
    let reply =
        send(&format!("http://{}", damaged.application), "PUT", "/v1/data/shop/open", &[WRITER], "false")?;
    ensure!(reply.status == 204, "{reply:?}");
    wait_state_changed(&session, &damaged)?;
    until("the report", || Ok(session.output().contains("respond differently to GET").then_some(())))
}
