//! `cargo bed`: starts and stops test clusters, and runs commands inside them.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use decree_e2e::TestCluster;
use decree_e2e::parts::progress::Progress;

/// Manage local test clusters: real Kubernetes and Kafka, isolated from the host network.
#[derive(Debug, Parser)]
#[command(name = "cargo bed")]
struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Start a test cluster, building any missing components first
    Up {
        #[command(flatten)]
        name: Name,
        /// Skip the Kafka brokers. Run `up` again without this flag to add them
        #[arg(long)]
        without_kafka: bool,
    },
    /// Stop a test cluster and remove its data, including leftovers from a crash
    Down(Name),
    /// List test clusters and the state of their processes
    Status,
    /// Print the environment variables of a test cluster: `eval "$(cargo bed env)"`
    Env(Name),
    /// Set the kubelets' container restart back-off
    BackOff {
        #[command(flatten)]
        name: Name,
        /// `default`: 10 s, doubling up to 5 min. `short`: at most 1 s, the setting of a new test cluster
        #[arg(value_enum)]
        which: BackOff,
    },
    /// Run a command inside a test cluster's network
    Sh {
        #[command(flatten)]
        name: Name,
        /// Command to run (default: bash)
        #[arg(last = true)]
        command: Vec<OsString>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum BackOff {
    Default,
    Short,
}

#[derive(Debug, clap::Args)]
struct Name {
    /// Name of the test cluster
    #[arg(long, default_value = "dev", env = "DECREE_BED")]
    name: String,
}

fn main() -> ExitCode {
    match run(Arguments::parse().action) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(action: Action) -> Result<()> {
    match action {
        Action::Up { name: Name { name }, without_kafka } => up(&name, without_kafka),
        Action::Down(Name { name }) => {
            let cluster = TestCluster::named(&name)?;
            let progress = Progress::new();
            progress.step(&format!("removing test cluster {name:?}"), None, || cluster.down())
        }
        Action::Status => status(),
        Action::Env(Name { name }) => env(&TestCluster::attach(&name)?),
        Action::BackOff { name: Name { name }, which } => {
            TestCluster::attach(&name)?.set_default_back_off(which == BackOff::Default)
        }
        Action::Sh { name: Name { name }, command } => shell(&TestCluster::attach(&name)?, command),
    }
}

fn up(name: &str, without_kafka: bool) -> Result<()> {
    let up = if without_kafka { TestCluster::up_without_kafka } else { TestCluster::up };
    let cluster = up(name, &Progress::new())?;
    let option = if name == "dev" { String::new() } else { format!(" --name {name}") };
    let kafka =
        if without_kafka { String::new() } else { format!("Kafka at {}, ", cluster.kafka_bootstrap()) };
    println!("test cluster {name:?}: {kafka}kubeconfig {}", cluster.kubeconfig().display());
    println!("  run a command: cargo bed sh{option} -- kubectl get pods -A");
    println!("  remove it:     cargo bed down{option}");
    Ok(())
}

fn status() -> Result<()> {
    let names = TestCluster::all()?;
    if names.is_empty() {
        println!("no test clusters");
    }
    for name in names {
        let cluster = TestCluster::named(&name)?;
        let state = match (cluster.is_up(), cluster.brokers_are_up()) {
            (true, _) => "up",
            (false, true) => "brokers only",
            (false, false) => "stopped (`cargo bed down` or `cargo bed up` removes the leftovers)",
        };
        let processes = cluster.processes();
        let running = processes.iter().filter(|(_, alive)| *alive).count();
        println!("{name}: {state}, {running} of {} processes running", processes.len());
        for (process, _) in processes.iter().filter(|(_, alive)| !alive) {
            println!("  {process} exited, see {}", cluster.logs().join(format!("{process}.log")).display());
        }
    }
    Ok(())
}

fn env(cluster: &TestCluster) -> Result<()> {
    for (name, value) in cluster.environment() {
        println!("export {name}='{value}'");
    }
    let command = cluster.command_inside("");
    let words: Vec<_> = std::iter::once(command.get_program()).chain(command.get_args()).collect();
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    println!("# inside: {}", words.join(" ").trim_end());
    Ok(())
}

fn shell(cluster: &TestCluster, command: Vec<OsString>) -> Result<()> {
    let command = if command.is_empty() { vec![OsString::from("bash")] } else { command };
    let (program, arguments) = command.split_first().context("find a command to run")?;
    let error = cluster.command_inside(program).args(arguments).exec();
    bail!("start {}: {error}", program.to_string_lossy())
}
