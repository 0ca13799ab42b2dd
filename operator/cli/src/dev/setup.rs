//! The steps of `decree dev` before any process starts.

use anyhow::{Context, Result};
use decree_crds::engine::agents::OnDivergence;
use decree_crds::engine::rollout::Strategy;
use tokio::net::TcpListener;

use super::agent::Agent;
use super::class::Class;
use super::code::Code;
use super::configuration::{Configuration, Launch};
use super::correction::CommandLine;
use super::import::Export;
use super::options::Options;
use super::ports::Ports;
use super::spec::LocalSpec;
use super::state::StateDir;
use super::upstream::LocalUpstream;
use super::{
    build_context, front, generator, handover, hook, last_run, process_checks, services, subscriptions,
};
use crate::manifest::portable;

/// Checks that the programs exist, binds the address of each class, and resolves their Services to those.
pub(super) async fn listen(spec: &mut LocalSpec, options: &Options) -> Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for class in &spec.classes {
        class.program.ensure_exists()?;
        listeners.push(front::listen(&class.listen).await?);
    }
    let addresses = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    services::resolve(spec, &addresses, options);
    for flag in &options.run_upstream {
        flag.value.ensure_exists()?;
    }
    Ok(listeners)
}

/// Opens the state directory, and gives `spec` the names of its log.
pub(super) fn open_state(
    spec: &mut LocalSpec,
    options: &Options,
    export: Option<&Export>,
    ports: &mut Ports,
) -> Result<StateDir> {
    let state = StateDir::open(options, spec, export.map(|export| &export.summary), ports)?;
    let ignore_files = build_context::exclude(&std::env::current_dir()?, &options.state_dir.canonicalize()?);
    let ignore_files = ignore_files.context(
        "cannot list the state directory in .dockerignore, so an image would get the log. Pass a --state-dir outside this \
         directory.",
    )?;
    for file in ignore_files {
        spec.notices.push(format!("{} now keeps the log and its keys out of your images", file.display()));
    }
    if state.is_new && spec.engine.spec.agents.iter().any(|agent| agent.replicate.is_some()) {
        spec.notices.push("requests reach the application from 127.0.0.6. If it reads X-Forwarded-*, let it trust that proxy".into());
    }
    process_checks::ensure_resumable(&state, &options.allow_shared)?;
    spec.rename(&state.saved.id, &state.saved.engine, &state.saved.class);
    Ok(state)
}

/// Records the run in the state directory, and completes `spec` with what earlier runs have chosen.
pub(super) fn start_run(
    spec: &mut LocalSpec,
    options: &Options,
    export: Option<&Export>,
    line: &CommandLine,
    state: &mut StateDir,
) -> Result<()> {
    last_run::save(&options.state_dir, &line.flags)?;
    spec.notices.extend(state.start_run(&options.skip)?);
    generator::inherit(&mut spec.engine, state, export.map(|export| &export.summary));
    state.save_spec(&portable::spec(&spec.engine))?;
    spec.compare_files(state.saved.defaults.compare_files || options.state_in_dir);
    let hook_warnings = hook::warnings(spec);
    spec.notices.extend(hook_warnings);
    if state.saved.defaults.read_your_writes {
        spec.default_to_read_your_writes();
    }
    subscriptions::pause(spec, &state.saved);
    spec.set_default_strategy(Strategy::Handover);
    Ok(())
}

/// Renders the sidecars' configuration, and writes it to the agents' directories.
pub(super) fn configure(
    spec: &mut LocalSpec,
    options: &Options,
    state: &StateDir,
    agents: &[Agent],
    upstreams: &[LocalUpstream],
) -> Result<Configuration> {
    if options.check_replay {
        // A copy that halts could not be asked how its responses differ.
        for class in &mut spec.engine.spec.agents {
            class.app.on_divergence = Some(OnDivergence::Report);
        }
    }
    let mut configuration = Configuration::render(spec, &state.saved, agents, upstreams)?;
    if state.saved.import.is_none() {
        configuration.await_first_copies(&spec.engine.spec);
    }
    if options.check_replay {
        configuration.retain_history();
    }
    if !options.no_reorder {
        let launches = configuration.launches.iter();
        spec.notices.extend(launches.filter_map(|launch| enable_reordering(launch, agents)));
    }
    configuration.install(agents)?;
    Ok(configuration)
}

/// Makes the last copy of a class with keys reorder them, and returns a notice about that.
fn enable_reordering(launch: &Launch, agents: &[Agent]) -> Option<String> {
    let last = agents.iter().rfind(|agent| agent.class == launch.class)?;
    last.reorders.set(launch.has_keys() && launch.copies > 1);
    last.reorders.get().then(|| {
        format!("{} delays and reorders commands to check their keys; --no-reorder turns that off", last.name)
    })
}

/// Groups the agents by class, and gives those of a class with handovers their revision.
pub(super) fn classes<'a>(
    configuration: &'a Configuration,
    code: &'a Code,
    agents: &'a [Agent],
    listeners: &[TcpListener],
) -> Result<Vec<Class<'a>>> {
    let mut classes = Vec::new();
    for ((launch, code), listener) in configuration.launches.iter().zip(&code.classes).zip(listeners) {
        let class = Class::new(launch, code, agents, listener.local_addr()?);
        if let Some(revision) = code.revision.get() {
            handover::prepare(&class, configuration, revision)?;
        }
        classes.push(class);
    }
    Ok(classes)
}
