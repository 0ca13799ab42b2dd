//! Replays an export as far as one command, to show a response that no agent keeps.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use decree_sidecar::inspect::Response;
use decree_wire::document::backtest::WholeOutcome;
use decree_wire::entropy::EntropyKey;
use decree_wire::hook::Runtime;
use decree_wire::position::Position;
use serde::Serialize;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::isolation::isolate;
use super::options::Options;
use super::report::crossing_caveat;
use super::subject::{Backtest, Subject, Variant};
use crate::dev::console;
use crate::dev::import::Export;
use crate::dev::ports::Ports;
use crate::dev::program::Program;
use crate::dev::spec::LocalSpec;
use crate::util::signals::signaled;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct ReplayOptions {
    /// The class that the program runs, if there are several
    #[arg(long, value_name = "NAME", requires = "command")]
    class: Option<String>,
    /// Manifests with a DecisionEngine and its Secrets, in place of the export's description
    #[arg(short, long, value_name = "FILE", requires = "command")]
    filename: Vec<PathBuf>,
    /// The engine to use, if the manifests have several
    #[arg(long, value_name = "NAME", requires = "filename")]
    engine: Option<String>,
    /// Load the hook that gives each command its original clock and random numbers: python, node or java
    #[arg(long, value_name = "RUNTIME", requires = "command")]
    deterministic: Option<Runtime>,
    /// How long the program may take to open its port
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    start_timeout: u64,
    /// How long the program may take for one command, including retries
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    command_timeout: u64,
    /// Show the output of the program and its sidecar, on standard error
    #[arg(short, long, requires = "command")]
    verbose: bool,
    /// Replay the export to this program, and show its response to the command
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Replayed {
    pub(crate) class: String,
    /// `None` if the command was not delivered to the program.
    pub(crate) response: Option<Response>,
    /// Why even the original code may have responded differently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) caveat: Option<String>,
}

/// Calls no upstream and sends no event. No child process survives it.
pub(crate) async fn run(file: &Path, position: Position, flags: &ReplayOptions) -> Result<Replayed> {
    let options = Options {
        class: flags.class.clone(),
        filename: flags.filename.clone(),
        engine: flags.engine.clone(),
        deterministic: flags.deterministic,
        start_timeout: flags.start_timeout,
        command_timeout: flags.command_timeout,
        verbose: flags.verbose,
        command: flags.command.clone(),
        ..Options::default()
    };
    console::capture(options.verbose);
    let export = Export::open(file, &mut |_| {})?;
    let mut local = options.for_local_run(&export.summary);
    let mut spec = LocalSpec::of(&local, Some(&export), |engine| isolate(engine, &options))?;
    let stop = CancellationToken::new();
    let signaled = signaled()?;
    let mut ports = Ports::default();
    let variant = Variant { name: "program", program: Program(options.command.clone()), reorders: false };
    let backtest = Backtest {
        export: &export,
        key: EntropyKey::random(),
        max_calls: options.max_calls,
        whole_outcome: Some(position),
    };
    let subject = Subject::prepare(variant, &backtest, &mut local, &mut spec, &mut ports)?;
    if let Some(snapshot) = export.snapshot(&subject.launch.class)
        && snapshot.position >= position
    {
        bail!(
            "the export starts from a snapshot at position {}, which already includes the command. Export again with \
             --since {position}.",
            snapshot.position
        );
    }
    let timeout = Duration::from_secs(options.command_timeout);
    let work = async {
        let _stop_all = stop.clone().drop_guard();
        tokio::select! {
            biased;
            () = stop.cancelled() => Err(anyhow!("the program has stopped")),
            () = signaled => Err(anyhow!("the replay was interrupted")),
            response = Box::pin(wait_for_response(&subject, &export, timeout)) => response,
        }
    };
    let (supervised, response) = tokio::join!(Box::pin(subject.supervise(&local, &stop)), work);
    let response = supervised.and(response).inspect_err(|_| console::print_captured())?;
    let class = &subject.launch.class;
    let crossing = export.crossed(class).iter().rfind(|crossing| crossing.position < position);
    Ok(Replayed { class: export.class(class).into(), response, caveat: crossing.map(crossing_caveat) })
}

async fn wait_for_response(
    subject: &Subject,
    export: &Export,
    timeout: Duration,
) -> Result<Option<Response>> {
    let file = WholeOutcome::file(&subject.outcome_file);
    let written = async {
        while !file.exists() {
            sleep(POLL_INTERVAL).await;
        }
    };
    let failure = tokio::select! {
        () = written => None,
        failure = Box::pin(subject.replay(export, timeout)) => failure?,
    };
    // What the program does with later commands does not matter.
    match (std::fs::read(&file), failure) {
        (Err(_), Some(failure)) => bail!("before it responded to the command, the program {failure}"),
        (Err(error), None) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        (bytes, _) => {
            let outcome: Option<WholeOutcome> =
                serde_json::from_slice(&bytes.context("cannot read the response")?)?;
            Ok(outcome.map(shown))
        }
    }
}

fn shown(outcome: WholeOutcome) -> Response {
    let headers: Vec<_> =
        outcome.headers.into_iter().map(|(name, value)| (name, Bytes::from(value))).collect();
    let mut response = Response::new(outcome.status, &headers, &outcome.body);
    if let Some(bytes) = outcome.omitted_bytes {
        response.body.bytes = bytes;
        response.body.cut = true;
    }
    response
}
