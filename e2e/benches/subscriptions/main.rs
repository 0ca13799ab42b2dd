//! Subscription benchmark: what a subscription costs the applied rate, and the delay from an outcome to its POST.
//!
//! `cargo bench -p decree-e2e --bench subscriptions` runs four engines with `decree dev` on loopback, and loads them in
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
use decree_bench::dev_arguments::DevArguments;
use decree_bench::http::HttpConnection;
use decree_bench::numbers::{median, ms, percentile};
use decree_bench::receiver::{self, Arrivals, Busy};
use decree_bench::rounds::{PAYLOAD, ROUNDS};
use http_body_util::Full;
use hyper::Request;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use engine::{Engine, Setup};

/// The delay before the next command at light load, and after a 429.
const PACE: Duration = Duration::from_millis(10);
const WARM_UP: Duration = Duration::from_millis(200);
/// Each subscription follows its baseline.
const SETUPS: [(Setup, &str); 4] = [
    (Setup::OneClass, "One class"),
    (Setup::ToEndpoint, "With a subscription to an endpoint"),
    (Setup::TwoClasses, "A second class receives the commands"),
    (Setup::ToClass, "It receives a subscription instead"),
];

/// Each command's ID, and when its client had the outcome.
type Outcomes = Vec<(usize, Instant)>;

/// Benchmarks engines with a subscription against the same engines without.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of each round, in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The number of concurrent clients
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
    #[command(flatten)]
    dev: DevArguments,
}

#[derive(Default)]
struct Measurements {
    /// Commands per second in each round: until the last response, and until every receiver has everything.
    applied: Vec<f64>,
    delivered: Vec<f64>,
    outcomes: Outcomes,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    if let Some(port) = arguments.dev.serve {
        runtime.block_on(receiver::start_on(port, Busy::default()))?;
        return runtime.block_on(std::future::pending());
    }
    let decree = arguments.dev.prepare()?;
    // With its own thread, the endpoint does not queue behind the clients.
    let endpoint_runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let (endpoint, arrivals) = endpoint_runtime.block_on(receiver::start(Busy::default()))?;
    let mut engines = Vec::new();
    for (setup, _) in SETUPS {
        let mut engine = Engine::start(&decree, setup, endpoint)?;
        Measurements::default().add_round(&runtime, &mut engine, 1, WARM_UP, Some(PACE))?;
        engines.push(engine);
    }
    let round = Duration::from_secs(arguments.seconds);
    let mut results = SETUPS.map(|_| Measurements::default());
    for _ in 0..ROUNDS {
        for (engine, result) in engines.iter_mut().zip(&mut results) {
            result.add_round(&runtime, engine, arguments.clients, round, None)?;
        }
    }
    print_rates(&results);

    let index = Setup::ToEndpoint as usize;
    let mut light = Measurements::default();
    light.add_round(&runtime, &mut engines[index], 1, round * 2, Some(PACE))?;
    println!("\n| From an outcome to its POST | p50 | p99 |\n| --- | --- | --- |");
    print_delays("One paced client", &light.outcomes, &arrivals)?;
    print_delays(&format!("{} clients", arguments.clients), &results[index].outcomes, &arrivals)
}

impl Measurements {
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

fn print_rates(results: &[Measurements]) {
    println!("| Engine | Applied per second | Ratio | Delivered per second | Ratio |");
    println!("| --- | --- | --- | --- | --- |");
    let rates = |result: &Measurements| (median(result.applied.clone()), median(result.delivered.clone()));
    for (index, (_, title)) in SETUPS.iter().enumerate() {
        let (applied, delivered) = rates(&results[index]);
        let baseline = rates(&results[index - index % 2]);
        println!(
            "| {title} | {applied:.0} | {:.2} | {delivered:.0} | {:.2} |",
            applied / baseline.0,
            delivered / baseline.1
        );
    }
}

fn print_delays(title: &str, outcomes: &[(usize, Instant)], arrivals: &Arrivals) -> Result<()> {
    let arrivals = arrivals.lock();
    let mut delays = Vec::new();
    for (id, responded) in outcomes {
        let arrived =
            arrivals.get(*id).copied().flatten().with_context(|| format!("event {id} is missing"))?;
        delays.push(arrived.saturating_duration_since(*responded));
    }
    let [p50, p99] = [0.5, 0.99].map(|share| ms(percentile(&mut delays, share)));
    println!("| {title} | {p50} ms | {p99} ms |");
    Ok(())
}
