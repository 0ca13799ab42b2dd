//! Installs the engine with `decree init`.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use decree_e2e::Namespace;
use decree_e2e::cluster::images::{self, Image};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::{manifests, s3};
use serde_json::{Value, json};

use super::application::{PORT, RELEASE_VARIABLE, SIZE_VARIABLE};

pub(super) const ENGINE: &str = "payments";
pub(super) const PODS: usize = 3;
pub(super) const TIMEOUT: Duration = Duration::from_secs(400);

/// `services` is the URL of the model and the webhook.
pub(super) fn install(namespace: &Namespace, backend: Backend, mebibytes: u64, services: &str) -> Result<()> {
    // Only the tests link SQLite.
    let image = Image::of_binary(&namespace.cluster().image("day"), &std::env::current_exe()?)?;
    images::load(namespace.cluster(), &image)?;
    let cli = Cli::new(namespace)?;
    fs::write(cli.file("deployment.yaml"), deployment(image.name(), mebibytes).to_string())?;
    fs::write(cli.file("engine.yaml"), engine(services).to_string())?;
    cli.script("decree init -n shop -f deployment.yaml engine.yaml --key segment:2 --cancel 'POST /chats/:name/stop' --start-empty")?;
    if backend == Backend::Kafka {
        namespace.start_s3()?;
        let path = cli.file("decree/engine.yaml");
        fs::write(&path, on_kafka(&fs::read_to_string(&path)?, &namespace.cluster().kafka_bootstrap())?)?;
    }
    cli.script("kubectl apply -k decree")?;
    wait_ready(namespace, backend)
}

pub(super) fn wait_ready(namespace: &Namespace, backend: Backend) -> Result<()> {
    match backend {
        Backend::Raft => namespace.wait_group(ENGINE, PODS, PODS, TIMEOUT),
        Backend::Kafka => namespace.wait_agents(ENGINE, PODS, TIMEOUT).map(drop),
    }
}

fn deployment(image: &str, mebibytes: u64) -> Value {
    let container = json!({
        "name": ENGINE,
        "image": image,
        "args": ["--ignored", "--nocapture", "--exact", "serial::day::application::child_application"],
        "env": [
            {"name": RELEASE_VARIABLE, "value": "1"},
            {"name": SIZE_VARIABLE, "value": mebibytes.to_string()},
        ],
        "ports": [{"containerPort": PORT}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let mut deployment = manifests::deployment(ENGINE, PODS, container);
    let template = &mut deployment["spec"]["template"];
    template["metadata"]["labels"] = json!({"app": ENGINE});
    template["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("100m");
    template["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    deployment
}

fn engine(services: &str) -> Value {
    let rules = json!([
        {"methods": ["POST"], "pathPrefix": "/accounts/"},
        {"methods": ["POST"], "pathPrefix": "/chats/"},
    ]);
    let to = json!({"upstream": "webhook", "path": "/events"});
    json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": ENGINE},
        "spec": {
            "consensusGroup": {"name": ENGINE},
            "upstreams": [
                {"name": "model", "url": services, "record": true, "stream": true},
                {"name": "webhook", "url": services},
            ],
            "subscriptions": [{"name": "paid", "from": {"class": "app", "pathPrefix": "/accounts/"}, "to": to}],
            "agents": [{"class": "app", "app": {"port": PORT}, "replicate": {"rules": rules}}],
        },
    })
}

/// `decree init` writes only Raft engines. This replaces the group with brokers, and adds the bucket that they need.
fn on_kafka(written: &str, brokers: &str) -> Result<String> {
    let mut documents = Vec::new();
    for document in written.split("\n---\n") {
        let mut object: Value = serde_yaml::from_str(document)?;
        if object["kind"] == "ConsensusGroup" {
            continue;
        }
        if let Some(Value::Object(spec)) = object.get_mut("spec") {
            spec.remove("consensusGroup");
            spec.insert("kafka".into(), json!({"bootstrapServers": brokers.split(',').collect::<Vec<_>>()}));
            spec["snapshots"]["s3"] = s3::snapshots(0)["s3"].take();
        }
        documents.push(serde_yaml::to_string(&object)?);
    }
    Ok(documents.join("---\n"))
}
