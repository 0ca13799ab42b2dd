//! The sidecar binary's command line.

use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand};
use decree_sidecar::config::Config;
use decree_sidecar::hook;
use decree_sidecar::runtime::{self, process};
use decree_sidecar::server::{admin, api};
use decree_wire::hook::Runtime;
use decree_wire::pod::{self, env, path, port};
use tokio::signal::unix::{SignalKind, signal};

/// The Decree sidecar. Appends commands to the engine's log and applies the log to the application.
#[derive(Debug, Parser)]
#[command(name = "decree-sidecar", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the sidecar until SIGTERM (default).
    Run {
        #[command(flatten)]
        config: Box<Config>,
        /// Write the hook for this runtime, python, node or java, to the directory `hook` in --run. The sidecar is then
        /// ready only while the application has loaded it.
        #[arg(long, env = env::DETERMINISTIC, value_name = "RUNTIME")]
        deterministic: Option<Runtime>,
    },
    /// Run a member of a Raft group that has no application. Used by the operator's dedicated voters.
    Vote {
        #[command(flatten)]
        config: Box<Config>,
    },
    /// Write the Java hook's jar to a file, for a machine or an image without a JDK.
    JavaHook {
        /// The file to write. The sidecar uses a decree-hook.jar in its own directory.
        file: std::path::PathBuf,
    },
    /// Ask the running sidecar to drain and wait for it. Used by the preStop hook.
    PreStop {
        /// Directory that contains the running sidecar's Unix socket.
        #[arg(long, env = "DECREE_RUN", default_value = path::RUN)]
        run: std::path::PathBuf,
        /// Duration of the application's own `preStop` sleep, in seconds.
        #[arg(long, env = env::LINGER, default_value_t = 0)]
        linger_seconds: u64,
    },
    /// Wait until the running sidecar has restored the application's volume. Used by an init container.
    WaitVolume {
        /// The directory with the application's files.
        #[arg(long, env = env::VOLUME)]
        volume: std::path::PathBuf,
        /// The pod's UID.
        #[arg(long, env = env::UID, default_value = "")]
        pod_uid: String,
    },
    /// Wait briefly for the running sidecar to respond. Used by the startup probe.
    Alive {
        /// Address of the running sidecar's health endpoint.
        #[arg(long, env = "DECREE_HEALTH", default_value_t = SocketAddr::from(([127, 0, 0, 1], port::HEALTH)))]
        health: SocketAddr,
    },
}

fn main() -> ExitCode {
    process::prepare();
    process::exit_code(start(arguments()))
}

/// Parses the command line. The subcommand defaults to `run`.
fn arguments() -> Command {
    let mut arguments: Vec<_> = std::env::args_os().collect();
    let is_subcommand = |argument: &std::ffi::OsString| {
        let known = [
            "run",
            "java-hook",
            pod::VOTE,
            pod::PRE_STOP,
            pod::ALIVE,
            pod::WAIT_VOLUME,
            "help",
            "--help",
            "-h",
            "--version",
            "-V",
        ];
        argument.to_str().is_some_and(|argument| known.contains(&argument))
    };
    if !arguments.get(1).is_some_and(is_subcommand) {
        arguments.insert(arguments.len().min(1), "run".into());
    }
    Arguments::parse_from(arguments).command
}

fn start(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Run { config, deterministic } => {
            // Before the startup probe can pass, because the application starts after that.
            let run = &config.places.run;
            match deterministic {
                Some(runtime) => hook::install(run, runtime).map(drop),
                None => hook::uninstall(run),
            }
            .with_context(|| format!("cannot update the hook in {}", run.display()))?;
            runtime::run_blocking(*config)
        }
        Command::Vote { config } => {
            let Config { pod, places } = *config;
            runtime::run_blocking(Config { pod: pod.into_voter(), places })
        }
        Command::JavaHook { file } => std::fs::write(&file, hook::java_jar()?)
            .with_context(|| format!("cannot write {}", file.display())),
        Command::PreStop { run, linger_seconds } => {
            let socket = run.join(std::path::Path::new(path::SOCKET).file_name().unwrap_or_default());
            process::block_on(
                api::request_drain(&socket, Duration::from_secs(linger_seconds), api::Clients::Arriving),
                "cannot drain the sidecar",
            )
        }
        Command::WaitVolume { volume, pod_uid } => {
            process::block_on(wait_for_volume(volume, pod_uid), "the volume is not prepared")
        }
        Command::Alive { health } => admin::wait_alive(health).context("the startup probe failed"),
    }
}

/// Waits for the volume or a signal, which PID 1 receives only if it has a handler. A signal is an error, because
/// success would let the application start.
async fn wait_for_volume(volume: std::path::PathBuf, pod_uid: String) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tracing::info!(
        "waiting for the sidecar to prepare the volume; its log and the pod's Events explain a delay"
    );
    let released = tokio::task::spawn_blocking(move || runtime::wait_for_volume(&volume, &pod_uid));
    tokio::select! {
        biased;
        result = released => result.map_err(io::Error::other),
        _ = terminate.recv() => Err(io::Error::other("received SIGTERM")),
        _ = interrupt.recv() => Err(io::Error::other("received SIGINT")),
    }
}
