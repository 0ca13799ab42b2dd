//! After an upgrade, the operator raises the old logs that the previous release runs, unless something holds them.
//!
//! With `sidecar.image`, release 0.7.0 gives a log only the level that its spec needs.

use anyhow::{Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::client::Request;
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests;
use decree_e2e::parts::Release;
use serde_json::{Value, json};

use super::{OLD, PIN, TIMEOUT, ensure_no_alarm, upgrade_operator, wait_log_level, with_previous_release};
use crate::guarantees::web;

/// An engine that the release creates. Without a generator, its class has keys instead of a hook.
#[derive(Clone, Copy)]
struct Engine {
    name: &'static str,
    backend: Backend,
    level: u32,
    generator: Option<u32>,
}

const ON_RAFT: Engine = Engine { name: "on-raft", backend: Backend::Raft, level: 20, generator: Some(5) };
const ON_KAFKA: Engine = Engine { name: "on-kafka", backend: Backend::Kafka, level: 21, generator: Some(6) };
const OUTDATED: Engine = Engine { name: "outdated", backend: Backend::Kafka, level: 17, generator: Some(4) };
const PINNED: Engine = Engine { name: "pinned", backend: Backend::Kafka, level: 20, generator: Some(5) };
const KEYED: Engine = Engine { name: "keyed", backend: Backend::Raft, level: 13, generator: None };
const ENGINES: [Engine; 5] = [ON_RAFT, ON_KAFKA, OUTDATED, PINNED, KEYED];

/// The newest level that the pods support. They keep the release's sidecar.
const NEWEST_LEVEL: u32 = Release::PREVIOUS.level;
/// The newest generator of that level.
const NEWEST_GENERATOR: u32 = 7;
const PENDING: &str = "ProtocolLevelPending";

#[test]
#[ignore = "needs a cluster and Python: cargo verify"]
fn an_old_log_rises_unasked_unless_a_pin_or_its_keys_hold_it() -> Result<()> {
    with_previous_release(|cluster| {
        cluster.in_namespace("levels", |namespace| {
            start_engines(namespace)?;
            annotate(namespace, PINNED, &format!("{PIN}={}", PINNED.level))?;
            upgrade_operator(cluster)?;

            wait_raised(namespace, ON_RAFT, NEWEST_GENERATOR)?;
            wait_raised(namespace, ON_KAFKA, NEWEST_GENERATOR)?;
            wait_raised(namespace, OUTDATED, 4)?;
            namespace.wait_engine_reason(OUTDATED.name, "GeneratorOutdated", TIMEOUT)?;
            lift_pin(namespace)?;
            accept_keys(namespace)?;
            ENGINES.into_iter().try_for_each(|engine| replay(namespace, engine))
        })
    })
}

/// Starts each engine with one pod and one command. Then stops naming the generator, which the log keeps.
fn start_engines(namespace: &Namespace) -> Result<()> {
    let container = web::deployment(namespace)?["spec"]["template"]["spec"]["containers"][0].take();
    for engine in ENGINES {
        namespace.apply_on(manifest(namespace, engine), engine.backend)?;
        namespace.apply(&manifests::deployment(engine.name, 1, container.clone()).to_string())?;
    }
    for engine in ENGINES {
        namespace.wait_agents(engine.name, 1, TIMEOUT)?;
        wait_log_level(namespace, engine.name, engine.level)?;
        book(namespace, engine, "released")?;
        if let Some(generator) = engine.generator {
            let patch = json!([{"op": "remove", "path": "/spec/agents/0/app/deterministic/generator"}]);
            namespace.kubectl(&[
                "patch",
                "decisionengine",
                engine.name,
                "--type=json",
                "-p",
                &patch.to_string(),
            ])?;
            namespace.wait_engine(engine.name, "Ready", "True", TIMEOUT)?;
            wait_generator(namespace, engine, generator)?;
        }
    }
    Ok(())
}

fn manifest(namespace: &Namespace, engine: Engine) -> Value {
    let rule = json!({"methods": ["POST"], "pathPrefix": "/"});
    let mut class = json!({
        "class": "app",
        "app": {"port": web::PORT},
        "replicate": {"service": {"name": engine.name}, "rules": [rule]},
    });
    if let Some(generator) = engine.generator {
        class["app"]["deterministic"] = json!({"runtime": "Python", "generator": generator});
    } else {
        class["replicate"]["concurrency"] = json!(4);
        class["replicate"]["rules"][0]["key"] = json!({"segment": 1});
    }
    let sidecar = json!({"image": namespace.cluster().image(OLD)});
    json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": engine.name},
        "spec": {"consensusGroup": {"name": engine.name}, "sidecar": sidecar, "agents": [class]},
    })
}

/// The pin holds the level. Once it allows the newest level, it still holds the generator.
fn lift_pin(namespace: &Namespace) -> Result<()> {
    namespace.wait_engine_message(PINNED.name, PENDING, &[PIN], TIMEOUT)?;
    wait_log_level(namespace, PINNED.name, PINNED.level)?;
    wait_generator(namespace, PINNED, 5)?;

    annotate(namespace, PINNED, &format!("{PIN}={NEWEST_LEVEL}"))?;
    wait_raised(namespace, PINNED, 5)?;
    namespace.wait_engine_reason(PINNED.name, "ProtocolLevelPinned", TIMEOUT)?;

    annotate(namespace, PINNED, &format!("{PIN}-"))?;
    wait_raised(namespace, PINNED, NEWEST_GENERATOR)
}

fn accept_keys(namespace: &Namespace) -> Result<()> {
    let request = format!("decree.dev/protocol-level={NEWEST_LEVEL}");
    namespace.wait_engine_message(KEYED.name, PENDING, &["keys", &request], TIMEOUT)?;
    wait_log_level(namespace, KEYED.name, KEYED.level)?;
    annotate(namespace, KEYED, &request)?;
    wait_newest_level(namespace, KEYED)
}

/// Adds a command, and a pod with this checkout's sidecar that replays the log across the raise.
fn replay(namespace: &Namespace, engine: Engine) -> Result<()> {
    book(namespace, engine, "raised")?;
    namespace.patch_engine(engine.name, r#"{"spec": {"sidecar": {"image": null}}}"#)?;
    namespace.wait_engine(engine.name, "Ready", "True", TIMEOUT)?;
    namespace.scale(&format!("deployment/{}", engine.name), 2)?;
    let agents = namespace.wait_agents(engine.name, 2, TIMEOUT)?;
    web::wait_bookings(namespace, &agents, &json!([["prompt", 0], ["prompt", 0]]))?;
    namespace.wait_equal_digests(&agents, TIMEOUT)?;
    ensure_no_alarm(namespace, engine.name)
}

fn book(namespace: &Namespace, engine: Engine, id: &str) -> Result<()> {
    let service = namespace.service_client(engine.name)?;
    service.send_acknowledged(&Request::post_token("/bookings", id), TIMEOUT).map(drop)
}

fn annotate(namespace: &Namespace, engine: Engine, annotation: &str) -> Result<()> {
    namespace.kubectl(&["annotate", "--overwrite", "decisionengine", engine.name, annotation]).map(drop)
}

fn wait_raised(namespace: &Namespace, engine: Engine, generator: u32) -> Result<()> {
    wait_newest_level(namespace, engine)?;
    wait_generator(namespace, engine, generator)
}

fn wait_newest_level(namespace: &Namespace, engine: Engine) -> Result<()> {
    wait_log_level(namespace, engine.name, NEWEST_LEVEL)?;
    namespace.wait("the end of the wait for a level", TIMEOUT, || {
        let object = namespace.get_json("decisionengine", engine.name)?;
        Ok(status_of(&object, PENDING).is_none().then_some(()))
    })
}

fn wait_generator(namespace: &Namespace, engine: Engine, generator: u32) -> Result<()> {
    namespace.wait(&format!("generator {generator} in engine {}", engine.name), TIMEOUT, || {
        let status = namespace.get_json("decisionengine", engine.name)?["status"].take();
        ensure!(status["generators"] == json!([{"class": "app", "generator": generator}]), "{status}");
        Ok(Some(()))
    })
}
