//! Turns the flags or the manifests into the spec of an engine with one class and a local Raft group.

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_crds::engine::agents::{Agent, OnDivergence, OnPoison};
use decree_crds::engine::consensus_group::ConsensusGroupRef;
use decree_crds::{ConsensusGroupSpec, DecisionEngine};
use decree_operator::model::credentials::{self, Data, Secrets};
use decree_operator::model::feature_files;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::options::Options;
use super::overrides;
use crate::manifest::{self, ENGINE, GROUP, Object, SECRET};

#[derive(Debug)]
pub(super) struct LocalSpec {
    pub(super) engine: DecisionEngine,
    pub(super) class: Agent,
    pub(super) group: ConsensusGroupSpec,
    /// The files that the sidecar configuration references, made from Secrets.
    pub(super) files: Data,
    /// How the local run differs from the manifests.
    pub(super) notices: Vec<String>,
}

impl LocalSpec {
    pub(super) fn of(options: &Options) -> Result<Self> {
        let objects = if options.filename.is_empty() {
            vec![from_flags(options)]
        } else {
            manifest::load(&options.filename)?
        };
        let engines = objects.iter().filter(|object| object.kind() == ENGINE).collect();
        let object = choose(engines, |object| object.name(), options.engine.as_deref(), "engine")?;
        let (mut engine, class) = with_flags(object, options)?;
        let group_name = engine.spec.consensus_group.as_ref().map(|group| group.name.as_str());
        let group =
            match objects.iter().find(|object| object.kind() == GROUP && Some(object.name()) == group_name) {
                Some(object) => object.group().map_err(|errors| invalid(object, &errors))?.spec,
                None => serde_json::from_value(json!({}))?,
            };

        ensure!(
            !options.compare_reads || class.replicate.is_some(),
            "--compare-reads needs a class with replicate, and this one has apply. Use --state-check."
        );
        ensure!(!options.compare_reads || options.agents > 1, "--compare-reads needs at least two agents");

        let mut notices = Vec::new();
        if engine.spec.kafka.take().is_some() {
            notices.push("spec.kafka is ignored: locally, the sidecars order commands with Raft".into());
        }
        if engine.spec.pulsar.take().is_some() {
            notices.push("spec.pulsar is ignored: locally, the sidecars order commands with Raft".into());
        }
        if engine.spec.events.take().is_some() {
            notices.push("spec.events is ignored: locally, there is no Kafka".into());
        }
        if class.app.on_poison == OnPoison::Skip {
            notices.push("onPoison: Skip is ignored: locally, skip a command with --skip".into());
        }
        if class.app.on_divergence == Some(OnDivergence::Rebuild) {
            notices.push("onDivergence: Rebuild is ignored: locally, a divergence is only reported".into());
        }
        engine.spec.consensus_group = Some(ConsensusGroupRef { name: "local".into() });
        engine.spec.agents = vec![class.clone()];
        engine.spec.snapshots.iter_mut().for_each(|snapshots| snapshots.trim_log = false);
        // An adopted hash is outside the run's own key prefix, so it may hold production data.
        for counter in engine.spec.conflict_free.iter_mut().flat_map(|settings| &mut settings.counters) {
            if let Some(key) = counter.key.take() {
                notices.push(format!("counter {} does not use the Redis key {key} locally", counter.name));
            }
        }
        let files = secret_files(&engine, &objects)?;
        Ok(Self { engine, class, group, files, notices })
    }
}

fn from_flags(options: &Options) -> Object {
    // The port is replaced for each agent.
    let class = json!({
        "class": "app", "app": {"port": 80}, "digest": options.digest, "replicate": {"rules": options.replicate},
    });
    let value = json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": ENGINE,
        "metadata": {"name": "dev"},
        "spec": {"consensusGroup": {"name": "dev"}, "agents": [class]},
    });
    Object { source: "--replicate".into(), value }
}

/// The engine and the chosen class, with the fields that the flags set.
fn with_flags(object: &Object, options: &Options) -> Result<(DecisionEngine, Agent)> {
    let classes = object.engine().map_err(|errors| invalid(object, &errors))?.spec.agents;
    let chosen = choose(classes.iter().collect(), |agent| &agent.class, options.class.as_deref(), "class")?;
    let index = classes.iter().take_while(|agent| agent.class != chosen.class).count();
    let mut changed =
        Object { source: format!("{} with the flags", object.source), value: object.value.clone() };
    overrides::apply(options, &mut changed.value["spec"]["agents"][index])?;
    let engine = changed.engine().map_err(|errors| invalid(&changed, &errors))?;
    let class = engine.spec.agents[index].clone();
    Ok((engine, class))
}

fn invalid(object: &Object, errors: &[String]) -> anyhow::Error {
    anyhow!("{} is invalid:\n  {}", object.title(), errors.join("\n  "))
}

/// The item named by `--engine` or `--class`, or else the only one.
fn choose<'a, T>(items: Vec<&'a T>, name: fn(&T) -> &str, wanted: Option<&str>, flag: &str) -> Result<&'a T> {
    let names = items.iter().map(|item| name(item)).collect::<Vec<_>>().join(", ");
    match (wanted, items.as_slice()) {
        (_, []) => bail!("the manifests contain no {ENGINE}"),
        (None, [only]) => Ok(only),
        (None, _) => bail!("choose one with --{flag}: {names}"),
        (Some(wanted), _) => (items.into_iter().find(|item| name(item) == wanted))
            .with_context(|| format!("there is no {flag} {wanted}. Choose one of: {names}")),
    }
}

fn secret_files(engine: &DecisionEngine, objects: &[Object]) -> Result<Data> {
    let mut secrets = Secrets::new();
    for name in credentials::names(&engine.spec).into_iter().chain(feature_files::secret_names(&engine.spec))
    {
        let object = objects.iter().find(|object| object.kind() == SECRET && object.name() == name);
        let object = object.with_context(|| {
            format!(
                "the engine references Secret {name}, which is not in the manifests. Add it with another -f."
            )
        })?;
        let secret: Secret = serde_json::from_value(object.value.clone())
            .with_context(|| format!("{} is invalid", object.title()))?;
        let encoded = secret.data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0));
        let plain = secret.string_data.into_iter().flatten().map(|(key, text)| (key, text.into_bytes()));
        secrets.insert(name, Some(encoded.chain(plain).collect()));
    }
    let mut resolved = credentials::resolve(&engine.spec, &secrets);
    feature_files::resolve(&engine.spec, &secrets, &mut resolved);
    match resolved.problems.first() {
        Some(problem) => bail!("{}", problem.message),
        None => Ok(resolved.files),
    }
}
