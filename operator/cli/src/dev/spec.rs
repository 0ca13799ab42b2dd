//! Turns the flags or the manifests into the spec of an engine with a local Raft group and the classes that run.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_crds::engine::agents::{Agent, OnDivergence, OnPoison};
use decree_crds::engine::authorize::Authorize;
use decree_crds::engine::consensus_group::ConsensusGroupRef;
use decree_crds::engine::rollout::Strategy;
use decree_crds::{ConsensusGroupSpec, DecisionEngine};
use decree_operator::model::credentials::{Data, Secrets};
use decree_operator::model::secrets;
use decree_operator::model::validate::may_route;
use decree_wire::hook::DEFAULT_GENERATOR;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::import::Export;
use super::options::Options;
use super::program::Program;
use super::{implied, overrides, upstream_flags};
use crate::manifest::portable::UNREACHABLE_URL;
use crate::manifest::{self, ENGINE, GROUP, Object, SECRET};

#[derive(Clone, Debug)]
pub(super) struct LocalSpec {
    pub(super) engine: DecisionEngine,
    /// One for each of the engine's classes, in the same order.
    pub(super) classes: Vec<LocalClass>,
    pub(super) group: ConsensusGroupSpec,
    secrets: Secrets,
    /// By upstream name, the URLs that replace those of routed upstreams.
    pub(super) stand_ins: BTreeMap<String, String>,
    /// How the local run differs from the manifests.
    pub(super) notices: Vec<String>,
}

/// What the command line says about a class, in place of a Deployment and a Service.
#[derive(Clone, Debug)]
pub(super) struct LocalClass {
    pub(super) name: String,
    pub(super) program: Program,
    pub(super) copies: u8,
    /// The copies, and the spare that an only copy needs with `strategy: Handover`.
    pub(super) agents: u8,
    pub(super) listen: String,
    /// Whether a manifest says when the files are compared, and no flag overrides that.
    keeps_volume_check: bool,
}

impl LocalSpec {
    /// `adjust` changes the spec before its Secrets are read.
    pub(super) fn of(
        options: &Options,
        export: Option<&Export>,
        adjust: impl FnOnce(&mut DecisionEngine),
    ) -> Result<Self> {
        let objects = if options.filename.is_empty() {
            vec![implied::engine(options, export)?]
        } else {
            manifest::load(&options.filename)?
        };
        let engines = objects.iter().filter(|object| object.kind() == ENGINE).collect();
        let object = choose(engines, |object| object.name(), options.engine.as_deref(), "engine")?;
        let original = object.engine().map_err(|errors| invalid(object, &errors))?;
        let mut classes = local_classes(&original, options)?;
        let declared = original.spec.agents;
        export.map_or(Ok(()), |export| ensure_exported(&classes, &declared, export))?;

        let mut changed =
            Object { source: format!("{} with the flags", object.source), value: object.value.clone() };
        if overrides::are_set(&options.fields) || options.state_in_dir {
            let chosen =
                choose(classes.iter().collect(), |class| &class.name, options.class.as_deref(), "class")
                    .context("some flags set the fields of one class")?;
            let index = declared.iter().take_while(|agent| agent.class != chosen.name).count();
            if options.state_in_dir {
                overrides::set_state_in_dir(&mut changed.value["spec"], index);
            }
            overrides::apply(&options.fields, &mut changed.value["spec"]["agents"][index])?;
        }
        overrides::allow_direct(&options.fields, &mut changed.value["spec"]);
        let has_secret = |name: &str| find_secret(&objects, name).is_some();
        let variable = |name: &str| std::env::var(name).ok();
        let upstream_flags::Effects { secrets, mut notices, routed, mut stand_ins } =
            upstream_flags::apply(options, &mut changed.value["spec"], has_secret, variable)?;
        let mut engine = changed.engine().map_err(|errors| invalid(&changed, &errors))?;
        let index_of = |agent: &Agent| classes.iter().position(|class| class.name == agent.class);
        for agent in engine.spec.agents.extract_if(.., |agent| index_of(agent).is_none()) {
            notices.push(format!("class {} does not run, because it has no --run", agent.class));
        }
        engine.spec.agents.sort_by_key(index_of);
        if options.compare_reads {
            ensure_reads_can_be_compared(&engine.spec.agents, &classes)?;
        }

        if options.check_replay {
            ensure!(
                classes.iter().all(|class| class.copies > 1),
                "--check-replay needs at least two agents in each class"
            );
            for check in engine.spec.agents.iter_mut().filter_map(|class| class.app.state_check.as_mut()) {
                check.every = overrides::STATE_CHECK_INTERVAL.into();
            }
        }

        let group_name = engine.spec.consensus_group.as_ref().map(|group| group.name.as_str());
        let group =
            match objects.iter().find(|object| object.kind() == GROUP && Some(object.name()) == group_name) {
                Some(object) => object.group().map_err(|errors| invalid(object, &errors))?.spec,
                None => serde_json::from_value(json!({}))?,
            };

        for upstream in &engine.spec.upstreams {
            let name = &upstream.name;
            let has_url = options.fields.upstream.iter().any(|flag| flag.name == *name)
                || options.run_upstream.iter().any(|flag| flag.name == *name)
                || routed.contains_key(name);
            if options.filename.is_empty() && !has_url {
                notices.push(format!("new calls to upstream {name} fail without --upstream {name}=URL"));
                if upstream.match_url.is_some() {
                    stand_ins.insert(name.clone(), UNREACHABLE_URL.into());
                }
            }
        }
        notices.extend(manifest::warnings(&engine).iter().map(|text| format!("warning: {text}")));
        localize(&mut engine, &mut notices);
        adjust(&mut engine);
        enable_routes_and_streams(&mut engine, &mut notices);
        notices.extend(upstream_flags::environment::warnings(&engine, variable));
        for (class, agent) in classes.iter_mut().zip(&engine.spec.agents) {
            class.agents += u8::from(class.copies == 1 && agent.handover().is_some());
        }
        let mut secrets = secrets.into_iter().map(|(name, data)| (name, Some(data))).collect();
        read_secrets(&engine, &objects, &mut secrets)?;
        let spec = Self { engine, classes, group, secrets, stand_ins, notices };
        spec.files()?;
        Ok(spec)
    }

    /// Compares the files of each class that asks for it, continuously unless its manifest has the check. The sidecars
    /// space slow checks further apart. `by_default` includes every class that has a snapshot volume and no other state
    /// check.
    pub(super) fn compare_files(&mut self, by_default: bool) {
        for (agent, class) in self.engine.spec.agents.iter_mut().zip(&self.classes) {
            if class.keeps_volume_check {
                continue;
            }
            let is_default = by_default && agent.has_volume() && agent.app.state_check.is_none();
            if is_default || agent.app.volume_check.is_some() {
                let check = agent.app.volume_check.get_or_insert_default();
                check.every = Some(overrides::STATE_CHECK_INTERVAL.into());
                check.under_load = Some(true);
            }
        }
    }

    /// Gives clients their own writes, unless the manifest decides that.
    pub(super) fn default_to_read_your_writes(&mut self) {
        for replicate in self.engine.spec.agents.iter_mut().flat_map(|agent| &mut agent.replicate) {
            replicate.read_your_writes.get_or_insert(true);
        }
    }

    /// Gives each class without a strategy one, so that the sidecars need not know its code. `with_snapshots` is for a
    /// class that has a snapshot of its state. Call it after the spec is stored, which keeps this out of exports.
    pub(super) fn set_default_strategy(&mut self, with_snapshots: Strategy) {
        for agent in self.engine.spec.agents.iter_mut().filter(|agent| agent.follows_code()) {
            let strategy = if agent.hands_over() { with_snapshots } else { Strategy::Replay };
            let rollout = agent.rollout.get_or_insert_default();
            rollout.strategy = Some(strategy);
            // These name parts of a pod template.
            rollout.ignore.clear();
            rollout.revision = None;
        }
    }

    /// Takes the names that an existing log has recorded. The only class of a run takes the name `class`.
    pub(super) fn rename(&mut self, namespace: &str, engine: &str, class: &str) {
        self.engine.metadata.namespace = Some(namespace.into());
        self.engine.metadata.name = Some(engine.into());
        if let ([local], [agent]) = (self.classes.as_mut_slice(), self.engine.spec.agents.as_mut_slice()) {
            local.name = class.into();
            agent.class = class.into();
            for subscription in &mut self.engine.spec.subscriptions {
                class.clone_into(&mut subscription.from.class);
                if let Some(receiver) = &mut subscription.to.class {
                    class.clone_into(receiver);
                }
            }
        }
    }

    /// The files that the sidecar configuration references, made from Secrets.
    pub(super) fn files(&self) -> Result<Data> {
        let resolved = secrets::resolve(&self.engine, &self.secrets);
        match resolved.problems.first() {
            Some(problem) => bail!("{}", problem.message),
            None => Ok(resolved.files),
        }
    }
}

/// The classes of `--run` in the flags' order, or else the one that the trailing command runs.
fn local_classes(engine: &DecisionEngine, options: &Options) -> Result<Vec<LocalClass>> {
    let mut runs: Vec<_> =
        options.run.iter().map(|run| (Some(run.name.as_str()), run.value.clone())).collect();
    if runs.is_empty() {
        runs.push((options.class.as_deref(), Program(options.command.clone())));
    }
    let mut classes: Vec<LocalClass> = Vec::new();
    for (index, (wanted, program)) in runs.into_iter().enumerate() {
        let agent = match choose(engine.spec.agents.iter().collect(), |agent| &agent.class, wanted, "class") {
            Err(error) if wanted.is_none() => {
                bail!("{error}. To run several, pass --run CLASS=COMMAND for each.")
            }
            chosen => chosen?,
        };
        let name = agent.class.clone();
        let has_flags = options.class.as_ref().is_none_or(|class| *class == name);
        let overrides_check = options.check_replay || has_flags && options.fields.state_check.is_some();
        ensure!(classes.iter().all(|class| class.name != name), "class {name} has more than one --run");
        classes.push(LocalClass {
            copies: options.agents(&name),
            agents: options.agents(&name),
            listen: options.listen(&name, index),
            keeps_volume_check: !options.filename.is_empty()
                && agent.app.volume_check.is_some()
                && !overrides_check,
            name,
            program,
        });
    }
    for name in options.named_classes() {
        choose(classes.iter().collect(), |class| &class.name, Some(name), "running class")?;
    }
    Ok(classes)
}

fn ensure_reads_can_be_compared(agents: &[Agent], classes: &[LocalClass]) -> Result<()> {
    let mut replicating =
        agents.iter().zip(classes).filter(|(agent, _)| agent.replicate.is_some()).peekable();
    ensure!(
        replicating.peek().is_some(),
        "--compare-reads needs a class with replicate, and this one has apply. Use --state-check."
    );
    ensure!(replicating.any(|(_, class)| class.copies > 1), "--compare-reads needs at least two agents");
    Ok(())
}

/// Removes what needs a broker or a class that does not run, and what could touch a cluster's data.
fn localize(engine: &mut DecisionEngine, notices: &mut Vec<String>) {
    let spec = &mut engine.spec;
    if spec.kafka.take().is_some() {
        notices.push("spec.kafka is ignored: locally, the sidecars order commands with Raft".into());
    }
    if spec.pulsar.take().is_some() {
        notices.push("spec.pulsar is ignored: locally, the sidecars order commands with Raft".into());
    }
    if spec.import.take().is_some() {
        notices.push("spec.import is ignored: locally, start from an export with --from".into());
    }
    if spec.events.take().is_some() {
        notices.push("spec.events is ignored: locally, there is no Kafka".into());
    }
    spec.subscriptions.retain(|subscription| {
        let mut classes = subscription.to.class.iter().chain([&subscription.from.class]);
        let absent = classes.find(|name| spec.agents.iter().all(|agent| agent.class != **name));
        notices.extend(absent.map(|class| {
            format!("subscription {} is left out, because class {class} does not run", subscription.name)
        }));
        absent.is_none()
    });
    if spec.agents.iter().any(|class| class.app.on_poison == OnPoison::Skip) {
        notices.push("onPoison: Skip is ignored: locally, skip a command with --skip".into());
    }
    if spec.agents.iter().any(|class| class.app.on_divergence == Some(OnDivergence::Rebuild)) {
        notices.push("onDivergence: Rebuild is ignored: locally, a diverged copy is only withdrawn".into());
    }
    for replicate in spec.agents.iter_mut().flat_map(|class| &mut class.replicate) {
        if let Some(authorize) =
            replicate.authorize.as_mut().filter(|authorize| authorize.uses_service_accounts())
        {
            *authorize = Authorize::anyone();
            // As on a cluster, the application gets no token.
            if !replicate
                .store_headers
                .iter()
                .chain(&replicate.drop_headers)
                .any(|name| name.eq_ignore_ascii_case("authorization"))
            {
                replicate.drop_headers.push("Authorization".into());
            }
            notices.push(
                "authorize.jwt is ignored: locally, there are no ServiceAccounts, so writes need no token"
                    .into(),
            );
        }
    }
    // Several classes can cause the same notice.
    notices.dedup();
    spec.consensus_group = Some(ConsensusGroupRef { name: "local".into() });
    if let Some(snapshots) = &mut spec.snapshots {
        snapshots.trim_log = false;
    }
    // An adopted hash is outside the run's own key prefix, so it may hold production data.
    for counter in spec.conflict_free.iter_mut().flat_map(|settings| &mut settings.counters) {
        if let Some(key) = counter.key.take() {
            notices.push(format!("counter {} does not use the Redis key {key} locally", counter.name));
        }
    }
}

/// Gives the classes that name no generator one that can route and stream. Otherwise those of an older state directory
/// would keep theirs, and no flag changes a generator.
fn enable_routes_and_streams(engine: &mut DecisionEngine, notices: &mut Vec<String>) {
    if !engine.spec.agents.iter().any(may_route) {
        for upstream in &mut engine.spec.upstreams {
            if let Some(prefix) = upstream.match_url.take() {
                notices.push(format!("calls to {prefix} are direct: no class that runs has a hook for them"));
            }
        }
    }
    if engine.spec.upstreams.iter().any(|upstream| upstream.stream || upstream.match_url.is_some()) {
        for hook in engine.spec.agents.iter_mut().flat_map(|class| &mut class.app.deterministic) {
            hook.generator.get_or_insert(DEFAULT_GENERATOR.cast_signed());
        }
    }
}

/// An only class takes the place of the export's only class, unless the spec has that one too. Otherwise the names must
/// match.
fn ensure_exported(classes: &[LocalClass], declared: &[Agent], export: &Export) -> Result<()> {
    let names: Vec<_> = classes.iter().map(|class| class.name.clone()).collect();
    let exported = &export.summary.classes;
    if let [name] = names.as_slice()
        && (exported.len() > 1 || declared.iter().any(|agent| exported.contains(&agent.class)))
    {
        ensure!(
            exported.contains(name),
            "the export has no class {name}. Choose one with --class: {}",
            exported.join(", ")
        );
    }
    Ok(export.summary.check_classes(&names)?)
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

fn find_secret<'a>(objects: &'a [Object], name: &str) -> Option<&'a Object> {
    objects.iter().find(|object| object.kind() == SECRET && object.name() == name)
}

/// Adds the Secrets that the engine references, unless the flags have provided them.
fn read_secrets(engine: &DecisionEngine, objects: &[Object], secrets: &mut Secrets) -> Result<()> {
    for name in secrets::names(engine) {
        if secrets.contains_key(&name) {
            continue;
        }
        let object = find_secret(objects, &name).with_context(|| {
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
    Ok(())
}

#[cfg(test)]
mod tests {
    use decree_operator::model::sidecar_config::options;
    use decree_wire::file_state::implies_under_load;

    use super::{DecisionEngine, LocalSpec, Options, localize};

    /// The interval in milliseconds, and whether it applies under load, for a manifest with these fields in `app`.
    fn volume_check(app: &str, flags: &[&str]) -> (u64, bool) {
        let manifest = format!(
            "{{apiVersion: decree.dev/v1alpha1, kind: DecisionEngine, metadata: {{name: e}}, spec: {{\
             consensusGroup: {{name: e}}, snapshots: {{}}, agents: [{{\
             class: a, app: {{port: 80, {app}}}, apply: {{path: /}}, snapshot: {{volume: {{name: data}}}}}}]}}}}"
        );
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("engine.yaml");
        std::fs::write(&file, format!("---\n{manifest}")).unwrap();
        let options = Options::of(&[flags, &["-f", file.to_str().unwrap(), "--", "app"]].concat()).unwrap();
        let mut spec = LocalSpec::of(&options, None, |_| {}).unwrap();
        spec.compare_files(true);
        let rendered = options::render(&spec.engine);
        let every_ms = rendered.file_checks["a"];
        (every_ms, rendered.file_checks_under_load.get("a").copied().unwrap_or(implies_under_load(every_ms)))
    }

    #[test]
    fn a_manifests_volume_check_applies_unless_a_flag_overrides_it() {
        assert_eq!(volume_check("volumeCheck: {}", &[]), (10_000, false));
        assert_eq!(volume_check("volumeCheck: {every: 1m, underLoad: true}", &[]), (60_000, true));
        assert_eq!(volume_check("volumeCheck: {}", &["--state-check-ignore=/a"]), (10_000, false));
        for flag in ["--check-replay", "--state-check=volume"] {
            assert_eq!(volume_check("volumeCheck: {every: 1h}", &[flag]), (1000, true), "{flag}");
        }
        assert_eq!(volume_check("", &[]), (1000, true));
        assert_eq!(volume_check("", &["--state-check-ignore=/a"]), (1000, true));
    }

    #[test]
    fn jwts_are_verified_locally_only_if_they_have_their_own_issuer() {
        for (issuer, is_kept) in [(None, false), (Some("https://id.example"), true)] {
            let jwt = serde_json::json!({"audiences": ["a"], "subjects": ["*"], "issuer": issuer});
            let spec = serde_json::json!({"agents": [
                {"class": "a", "app": {"port": 80}, "replicate": {"rules": [], "authorize": {"jwt": jwt}}},
            ]});
            let mut engine = DecisionEngine::new("e", serde_json::from_value(spec).unwrap());
            let mut notices = Vec::new();
            localize(&mut engine, &mut notices);
            let replicate = engine.spec.agents[0].replicate.as_ref().unwrap();
            assert_eq!(replicate.drop_headers.is_empty(), is_kept);
            assert_eq!((replicate.checks_clients(), notices.is_empty()), (is_kept, is_kept));
        }
    }
}
