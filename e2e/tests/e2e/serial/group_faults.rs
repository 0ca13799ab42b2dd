//! Applications on the Raft backend, each with sixteen clients, under random faults. Every replica has
//! each acknowledged command once and in the same order, and reads are linearizable.
//!
//! Each test injects every kind of fault, and runs for thirty minutes with `DECREE_LONG=1`.

mod application;
mod clients;
pub(crate) mod injector;
mod invariants;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::util::threads::join;

use super::repair;
use application::Application;
use clients::{Load, Observation};
use injector::Injector;

const SHORT: Duration = Duration::from_secs(180);
const LONG: Duration = Duration::from_secs(1800);
/// Responses required from an application between the end of one fault and a fault that destroys a disk.
const RESPONSES: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn groups_survive_random_faults_and_stay_linearizable() -> Result<()> {
    run("faults", &[Application::Opa, Application::Counter], SHORT)
}

#[test]
#[ignore = "needs a cluster: cargo verify --full"]
fn a_group_with_keys_survives_random_faults_and_stays_linearizable() -> Result<()> {
    run("keyed-faults", &[Application::KeyedOpa], SHORT / 3)
}

fn run(prefix: &str, applications: &[Application], short: Duration) -> Result<()> {
    repair::in_namespace(prefix, |namespace| {
        let seed = seed();
        let time = short_or_long(short, LONG);
        println!("seed {seed}: {} s of faults", time.as_secs());
        let services = Application::start_all(applications, namespace)?;
        let loads = applications
            .iter()
            .zip(&services)
            .map(|(application, service)| Load::new(*application, service, seed));
        let loads: Vec<Load<'_>> = loads.collect();
        let targets: Vec<_> = applications.iter().copied().map(Application::target).collect();
        let mut injector = Injector::new(namespace, &targets, SeededRng::new(seed));
        let kinds = injector.kinds();

        let started = Instant::now();
        let wait_responses = |target| {
            let load =
                loads.iter().find(|load| load.application.target() == target).context("find its load")?;
            load.wait_more(RESPONSES, TIMEOUT)
        };
        // Inject every kind of fault, even on a slow machine.
        let should_continue = |faults: usize| faults < kinds || started.elapsed() < time;
        let ((), observations) = under_load(&loads, || injector.run(should_continue, wait_responses))?;
        println!("{}", injector.summary());
        for (load, observations) in loads.iter().zip(observations) {
            invariants::verify(namespace, load, observations)?;
        }
        Ok(())
    })
}

/// Runs `work` under load. Returns its result and one client history per load.
fn under_load<T>(loads: &[Load<'_>], work: impl FnOnce() -> Result<T>) -> Result<(T, Vec<Vec<Observation>>)> {
    std::thread::scope(|scope| {
        let clients: Vec<Vec<_>> = loads.iter().map(|load| load.start(scope)).collect();
        let work_result = work();
        for load in loads {
            load.stop();
        }
        let mut observations = Vec::new();
        for clients in clients {
            let mut all = Vec::new();
            for client in clients {
                all.extend(join(client)?);
            }
            observations.push(all);
        }
        Ok((work_result?, observations))
    })
}
