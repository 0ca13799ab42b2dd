//! An engine starts with the policies and data of a running OPA.
//!
//! They are adopted as requests. `--from-state` does not fit, because OPA loads nothing from a POST.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::{self, OPA_PORT};
use serde_json::{Value, json};

const ENGINE: &str = "policy";
const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(180);
const POLICY: &str = "package authz\n\nadmins := count([name | data.users[name] == \"admin\"])\n";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_data_of_a_running_opa_is_adopted_and_survives_a_rebuild() -> Result<()> {
    TestCluster::of_test()?.in_namespace("adopt", |namespace| {
        let cli = Cli::new(namespace)?;
        let cluster = namespace.cluster();
        let mut engine = manifests::grouped(manifests::opa_engine(cluster, ENGINE));
        engine["spec"]["import"] = json!({});
        namespace.apply_on(engine, Backend::Raft)?;
        namespace.apply(&manifests::opa(ENGINE, AGENTS).to_string())?;
        let arguments = ["run", "--server", "--addr=0.0.0.0:8181", "--log-level=error"];
        let address = namespace.start_server("source", &cluster.image("opa"), &arguments, OPA_PORT)?;
        let source = Client::new(format!("http://{address}:{OPA_PORT}"));
        put(&source, "/v1/data/users", r#"{"ann": "admin", "bob": "guest"}"#)?;
        put(&source, "/v1/policies/authz", POLICY)?;
        let original = source.get_json("/v1/data")?;

        std::fs::write(cli.file("requests.jsonl"), requests(&source)?)?;
        cli.script("decree export --from-requests requests.jsonl -o seed.decree")?;
        namespace.wait_sidecars(ENGINE, AGENTS, TIMEOUT)?;
        cli.script("decree import policy -n shop -f seed.decree")?;
        put(&namespace.service_client(ENGINE)?, "/v1/data/users/eve", r#""admin""#)?;

        namespace.wait_group(ENGINE, AGENTS, AGENTS, TIMEOUT)?;
        namespace.delete_pod(&namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?[0].pod)?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        let users = json!({"ann": "admin", "bob": "guest", "eve": "admin"});
        for agent in &agents {
            let data = agent.read_after_barrier("/v1/data")?;
            ensure!(
                data["result"] == json!({"authz": {"admins": 2}, "users": users}),
                "{}: {data}",
                agent.pod
            );
        }
        let now = source.get_json("/v1/data")?;
        ensure!(now == original, "the source changed from {original} to {now}");
        namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
    })
}

/// The requests that load the source's documents and policies, as JSON Lines.
fn requests(source: &Client) -> Result<String> {
    let users = source.get_json("/v1/data/users")?["result"].take();
    let mut lines = vec![json!({"method": "PUT", "path": "/v1/data/users", "body": users})];
    for policy in source.get_json("/v1/policies")?["result"].as_array().context("find the policies")? {
        let path = format!("/v1/policies/{}", policy["id"].as_str().context("find the policy's ID")?);
        lines.push(json!({"method": "PUT", "path": path, "text": policy["raw"]}));
    }
    Ok(lines.iter().map(Value::to_string).collect::<Vec<_>>().join("\n") + "\n")
}

fn put(opa: &Client, path: &str, body: &str) -> Result<()> {
    let request = Request {
        method: "PUT",
        path: path.into(),
        id: Some(path.into()),
        body: body.into(),
        ..Request::default()
    };
    opa.send_acknowledged(&request, TIMEOUT).map(drop)
}
