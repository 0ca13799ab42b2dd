//! `decree init` takes a plain Deployment to an engine in which every party has the least privilege.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::install::{self, NAMESPACE, RELEASE};
use decree_e2e::{Namespace, TestCluster};
use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, SigningKey};
use serde_json::{Value, json};

use super::INSTALLATION;

const ENGINE: &str = "opa";
const WRITER: &str = "opa-writer";
const TIMEOUT: Duration = Duration::from_secs(180);
const DEPLOY: &str = "\
decree init -n shop -f opa.yaml --replicate 'PUT,PATCH,DELETE /v1/' --state-check /v1/data --restricted
decree validate --production -f decree
kubectl apply -k decree";
const CHECK: &str = "\
kubectl kustomize decree | decree validate --production -f -
decree check --production -n shop";
const MANIFESTS: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: opa}
spec:
  replicas: 3
  selector: {matchLabels: {app: opa}}
  template:
    metadata: {labels: {app: opa}}
    spec:
      containers:
      - name: opa
        image: IMAGE
        args: [run, --server, '--addr=0.0.0.0:8181', --log-level=error]
        ports: [{name: http, containerPort: 8181}]
        readinessProbe: {httpGet: {path: /health, port: http}}
---
apiVersion: v1
kind: Service
metadata: {name: opa}
spec: {selector: {app: opa}, ports: [{port: 80, targetPort: 8181}]}
";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_plain_deployment_becomes_a_production_engine() -> Result<()> {
    let _installation = INSTALLATION.lock();
    let cluster = TestCluster::of_test()?;
    let other = cluster.namespace("unwatched")?;
    cluster.in_namespace("production", |namespace| {
        cluster.kubectl(&[
            "label",
            "namespace",
            namespace.name(),
            "pod-security.kubernetes.io/enforce=restricted",
        ])?;
        install::with_limited_operator(&cluster, &[namespace.name()], || {
            let cli = Cli::new(namespace)?;
            std::fs::write(cli.file("opa.yaml"), MANIFESTS.replace("IMAGE", &cluster.image("opa")))?;
            cli.script(DEPLOY)?;
            let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;
            namespace.wait("the production checks to pass", TIMEOUT, || cli.script(CHECK).map(Some))?;
            namespace.get_json("networkpolicy", "decree-opa.app")?;
            let run = cli.try_script("decree check -n shop")?;
            ensure!(run.stdout.contains("serves the keys of ServiceAccount tokens"), "{run:?}");

            only_the_writer_writes(namespace, &other, &agents)?;
            install_calling_policy(namespace, &agents[0])?;
            the_application_cannot_export(&agents[0])?;
            data_and_restrictions_survive_the_deletion_of_all_pods(namespace, &cli)?;
            namespace.wait("the production checks to pass again", TIMEOUT, || cli.script(CHECK).map(Some))?;
            cli.script("decree export opa -n shop -o opa.decree && decree inspect opa.decree")?;
            the_operator_reads_only_its_own_secrets(namespace, &other)?;

            namespace.kubectl(&[
                "expose",
                "service",
                ENGINE,
                "--name=direct",
                "--port=80",
                "--target-port=8181",
            ])?;
            let run = cli.try_script(CHECK)?;
            ensure!(run.code == Some(1) && run.stdout.contains("FAIL  Bypassed"), "{run:?}");
            Ok(())
        })
    })
}

fn only_the_writer_writes(namespace: &Namespace, other: &Namespace, agents: &[Agent]) -> Result<()> {
    let service = namespace.service_client(ENGINE)?;
    let audience = format!("{ENGINE}.{}", namespace.name());
    let issue = |namespace: &Namespace, audience: &str| {
        namespace
            .kubectl(&["create", "token", WRITER, "--audience", audience])
            .map(|token| token.trim().to_owned())
    };
    let token = issue(namespace, &audience)?;
    let parts: Vec<_> = token.split('.').collect();
    let header = parts[0];
    let payload = parts[1];
    // The API server issues no token for less than ten minutes, so the expired one is signed here.
    let key = KeyPair::from_pem(&std::fs::read_to_string(
        namespace.cluster().dir().join("pki/service-accounts.key"),
    )?)?;
    let mut expired: Value = serde_json::from_slice(&BASE64.decode(payload)?)?;
    for claim in ["iat", "nbf", "exp"] {
        expired[claim] = json!(expired[claim].as_i64().context("find the token's times")? - 86_400);
    }
    other.kubectl(&["create", "serviceaccount", WRITER])?;

    service.send_acknowledged(&put("issued", Some(token.clone())), TIMEOUT)?;
    service.send_acknowledged(&put("signed", Some(sign(&key, header, payload)?)), TIMEOUT)?;
    for (name, token, status) in [
        ("missing", None, 401),
        ("expired", Some(sign(&key, header, &BASE64.encode(expired.to_string()))?), 401),
        ("unsigned", Some(format!("{}.{payload}.", BASE64.encode(r#"{"alg":"none"}"#))), 401),
        ("other-key", Some(sign(&KeyPair::generate_for(key.algorithm())?, header, payload)?), 401),
        ("other-audience", Some(issue(namespace, "other")?), 401),
        ("other-namespace", Some(issue(other, &audience)?), 403),
    ] {
        let reply = service.send(&put(name, token))?;
        ensure!(reply.status == status, "{name}: {reply:?}");
    }
    for agent in agents {
        let data = agent.read_after_barrier("/v1/data")?;
        ensure!(data["result"] == json!({"issued": 1, "signed": 1}), "{}: {data}", agent.pod);
    }
    Ok(())
}

fn put(name: &str, token: Option<String>) -> Request {
    let headers = token.into_iter().map(|token| ("authorization", format!("Bearer {token}"))).collect();
    Request {
        method: "PUT",
        path: format!("/v1/data/{name}"),
        id: Some(name.into()),
        headers,
        body: "1".into(),
    }
}

/// An ES384 token, like the API server's. Its signature has the two integers of the DER form, in 48 bytes each.
fn sign(key: &KeyPair, header: &str, payload: &str) -> Result<String> {
    ensure!(key.algorithm() == &PKCS_ECDSA_P384_SHA384, "the key is for {:?}, not ES384", key.algorithm());
    let message = format!("{header}.{payload}");
    let der = key.sign(message.as_bytes())?;
    let (first, rest) = der[4..].split_at(usize::from(der[3]));
    let integers =
        [first, &rest[2..]].map(|integer| [&[0_u8; 48][..], integer].concat().split_off(integer.len()));
    Ok(format!("{message}.{}", BASE64.encode(integers.concat())))
}

fn writer_token(namespace: &Namespace) -> Result<String> {
    let audience = format!("{ENGINE}.{}", namespace.name());
    Ok(namespace.kubectl(&["create", "token", WRITER, "--audience", &audience])?.trim().to_owned())
}

fn data_and_restrictions_survive_the_deletion_of_all_pods(
    namespace: &Namespace,
    cli: &Cli<'_>,
) -> Result<()> {
    let service = namespace.service_client(ENGINE)?;
    let token = writer_token(namespace)?;
    cli.script("decree snapshot opa -n shop")?;
    service.send_acknowledged(&put("after-snapshot", Some(token.clone())), TIMEOUT)?;

    let deleted = namespace.list_json("pods", "")?;
    namespace.kubectl(&["delete", "pod", "--all", "--wait=false"])?;
    namespace.wait("the deleted pods to disappear", TIMEOUT, || {
        let is_new = |pod: &Value| deleted.iter().all(|old| old["metadata"]["uid"] != pod["metadata"]["uid"]);
        Ok(namespace.list_json("pods", "")?.iter().all(is_new).then_some(()))
    })?;
    let agents = namespace.wait_agents(ENGINE, 3, TIMEOUT)?;

    // `call` is the policy's package.
    let mut expected = json!({"issued": 1, "signed": 1, "call": {}, "after-snapshot": 1});
    // Each sidecar fetches the API server's keys for itself.
    for agent in &agents {
        agent.replicated().send_acknowledged(&put(&agent.pod, Some(token.clone())), TIMEOUT)?;
        expected[agent.pod.as_str()] = json!(1);
        let reply = agent.replicated().send(&put("missing", None))?;
        ensure!(reply.status == 401, "{}: {reply:?}", agent.pod);
        the_application_cannot_export(agent)?;
    }
    for agent in &agents {
        let data = agent.read_after_barrier("/v1/data")?;
        ensure!(data["result"] == expected, "{}: {data}", agent.pod);
    }
    let statuses = agents.iter().map(Agent::status).collect::<Result<Vec<_>>>()?;
    ensure!(statuses.iter().any(|status| status["snapshots"]["restored"].is_number()), "{statuses:?}");
    Ok(())
}

/// OPA allows `http.send` only in a policy.
fn install_calling_policy(namespace: &Namespace, agent: &Agent) -> Result<()> {
    let policy = Request {
        path: "/v1/policies/call".into(),
        body: "package call\nresponse := http.send(input)".into(),
        ..put("policy", Some(writer_token(namespace)?))
    };
    agent.replicated().send_acknowledged(&policy, TIMEOUT).map(drop)
}

/// Makes OPA itself call its sidecar.
fn the_application_cannot_export(agent: &Agent) -> Result<()> {
    for path in ["/v1/export", "/v1/commands"] {
        let call = json!({"method": "POST", "url": format!("http://127.0.0.1:7070{path}"), "body": {}});
        let reply = agent.replicated().send(&Request {
            method: "POST",
            path: "/v1/data/call".into(),
            headers: vec![("content-type", "application/json".into())],
            body: json!({"input": call}).to_string(),
            id: None,
        })?;
        ensure!(reply.json()?["result"]["response"]["status_code"] == 401, "{path}: {reply:?}");
    }
    Ok(())
}

fn the_operator_reads_only_its_own_secrets(watched: &Namespace, other: &Namespace) -> Result<()> {
    let operator = format!("--as=system:serviceaccount:{NAMESPACE}:{RELEASE}");
    let read = |namespace: &Namespace| -> Result<String> {
        namespace.apply_secret("sample", &[("key", "value")])?;
        namespace.kubectl(&["get", "secret", "sample", &operator])
    };
    read(watched)?;
    let error = read(other).err().context("the operator read a Secret in another namespace")?;
    ensure!(format!("{error:#}").contains("Forbidden"), "{error:#}");
    Ok(())
}
