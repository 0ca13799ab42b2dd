//! Subscription benchmark: what a subscription costs the applied rate, and the delay from an outcome to its POST.
//!
//! `cargo bench -p decree-e2e --bench subscriptions` runs pairs of engines with `decree dev` on loopback, and loads them in
//! turn. Pass `-- --decree PATH` for another binary, which is the sidecar too.

mod engine;
#[path = "../../../operator/cli/examples/quickstart/session.rs"]
#[allow(dead_code)] // the quickstart uses the rest
mod session;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;
use decree_bench::builds::Build;
use decree_bench::dev_arguments::DevBuildArguments;
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{median, percentile, rate, time};
use decree_bench::rates::with_clients;
use decree_bench::receiver::{self, Arrivals, Busy};
use decree_bench::report::{Report, Row, Series};
use decree_bench::results::Quantity;
use decree_bench::rounds::{PAYLOAD, alternate};
use http_body_util::Full;
use hyper::Request;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use engine::{Engine, Setup};

/// The delay before the next command at light load, and after a 429.
const PACE: Duration = Duration::from_millis(10);
const WARM_UP: Duration = Duration::from_millis(500);
const CASES: [Case; 2] = [
    Case {
        work: "Subscription to an endpoint",
        baseline: "No subscription",
        setups: [Setup::ToEndpoint, Setup::OneClass],
    },
    Case {
        work: "Subscription to a class",
        baseline: "Two classes",
        setups: [Setup::ToClass, Setup::TwoClasses],
    },
];

struct Case {
    work: &'static str,
    baseline: &'static str,
    /// With the subscription, and without it.
    setups: [Setup; 2],
}

/// Each command's ID, and when its client had the outcome.
type Outcomes = Vec<(usize, Instant)>;

/// Benchmarks engines with a subscription against the same engines without.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of each turn, in seconds
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The number of concurrent clients
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    #[command(flatten)]
    builds: DevBuildArguments,
    #[command(flatten)]
    report: Report,
}

#[derive(Clone, Default)]
struct Measurements {
    /// Commands per second in each round: until the last response, and until every receiver has everything.
    applied: Vec<f64>,
    delivered: Vec<f64>,
    outcomes: Outcomes,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    if let Some(port) = arguments.builds.dev.serve {
        runtime.block_on(receiver::start_on(port, Busy::default()))?;
        return runtime.block_on(std::future::pending());
    }
    let builds = arguments.builds.resolve()?;
    // With its own thread, the endpoint does not queue behind the clients.
    let endpoint_runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (endpoint, arrivals) = endpoint_runtime.block_on(receiver::start(Busy::default()))?;
    let turn = Duration::from_secs(arguments.seconds);
    let mut paced = Measurements::default();
    let mut loaded = Measurements::default();
    for case in CASES {
        // Each build is its own baseline, so it has two adjacent engines.
        let mut engines = Vec::new();
        for build in &builds {
            for setup in case.setups {
                let mut engine = Engine::start(&build.program, setup, endpoint)?;
                Measurements::default().add_round(&runtime, &mut engine, arguments.clients, WARM_UP, None)?;
                engines.push(engine);
            }
        }
        let mut results = vec![Measurements::default(); engines.len()];
        for n in alternate(arguments.report.rounds, (0..engines.len()).collect()) {
            results[n].add_round(&runtime, &mut engines[n], arguments.clients, turn, None)?;
        }
        let work = with_clients(case.work, arguments.clients.into());
        arguments.report.add(&work, case.baseline, Quantity::Rate, &rows(&builds, &results))?;
        if case.setups[0] == Setup::ToEndpoint {
            paced.add_round(&runtime, &mut engines[0], 1, turn * 2, Some(PACE))?;
            loaded = results.swap_remove(0);
        }
    }
    println!("\n| Delay until the POST | p50 | p99 |\n| --- | --- | --- |");
    print_delays("One paced client", &paced.outcomes, &arrivals)?;
    print_delays(&format!("{} clients", arguments.clients), &loaded.outcomes, &arrivals)
}

impl Measurements {
    fn series(&self) -> Series {
        let delivered = rate(median(self.delivered.iter().copied()));
        Series { values: self.applied.clone(), details: vec![delivered] }
    }

    fn add_round(
        &mut self,
        runtime: &Runtime,
        engine: &mut Engine,
        clients: u16,
        round: Duration,
        pace: Option<Duration>,
    ) -> Result<()> {
        let started = Instant::now();
        let earlier = self.outcomes.len();
        let apis = engine.apis.iter().cycle().take(clients.into());
        let running: Vec<_> =
            apis.map(|api| runtime.spawn(run_client(*api, started + round, pace))).collect();
        for client in running {
            self.outcomes.extend(runtime.block_on(client)??);
        }
        let count = self.outcomes.len() - earlier;
        self.applied.push(count as f64 / started.elapsed().as_secs_f64());
        engine.wait_delivered(count)?;
        self.delivered.push(count as f64 / started.elapsed().as_secs_f64());
        Ok(())
    }
}

async fn run_client(api: SocketAddr, end: Instant, pace: Option<Duration>) -> Result<Outcomes> {
    static NEXT_ID: AtomicUsize = AtomicUsize::new(0);
    let mut connection = HttpConnection::connect(api).await?;
    let mut outcomes = Vec::new();
    while Instant::now() < end {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let request = Request::post("/v1/commands").header("host", "bench").header("ce-id", id);
        let status = connection.send(request.body(Full::from(vec![b'x'; PAYLOAD]))?).await?;
        match status {
            200 => outcomes.push((id, Instant::now())),
            429 => sleep(PACE).await,
            _ => bail!("a command returned status {status}"),
        }
        if let Some(pace) = pace {
            sleep(pace).await;
        }
    }
    Ok(outcomes)
}

fn rows<'a>(builds: &'a [Build], results: &[Measurements]) -> Vec<Row<'a>> {
    let pairs = builds.iter().zip(results.chunks(2));
    pairs
        .map(|(build, pair)| Row {
            build: &build.name,
            measured: pair[0].series(),
            baseline: pair[1].series(),
        })
        .collect()
}

fn print_delays(title: &str, outcomes: &[(usize, Instant)], arrivals: &Arrivals) -> Result<()> {
    let arrivals = arrivals.lock();
    let mut delays = Vec::new();
    for (id, responded) in outcomes {
        let arrived =
            arrivals.get(*id).copied().flatten().with_context(|| format!("event {id} is missing"))?;
        delays.push(arrived.saturating_duration_since(*responded));
    }
    let [p50, p99] = [0.5, 0.99].map(|share| time(percentile(&mut delays, share).as_secs_f64()));
    println!("| {title} | {p50} | {p99} |");
    Ok(())
}
