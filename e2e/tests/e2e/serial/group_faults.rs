//! Two applications on the Raft backend, each with sixteen clients, under random faults. Every replica has
//! each acknowledged command once and in the same order, and reads are linearizable.
//!
//! The test runs for three minutes, or thirty with `DECREE_LONG=1`.

mod clients;
pub(crate) mod injector;
mod judge;
mod replicated;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};

use super::repair;
use clients::{Heard, Load};
use injector::Injector;
use replicated::Replicated;

const BOTH: [Replicated; 2] = [Replicated::Opa, Replicated::Counter];
const SHORT: Duration = Duration::from_secs(180);
const LONG: Duration = Duration::from_secs(1800);
/// Responses required from an application between the end of one fault and a fault that destroys a disk.
const ANSWERS: usize = 10;
const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn groups_survive_random_faults_and_stay_linearizable() -> Result<()> {
    repair::in_namespace("faults", |namespace| {
        let (seed, time) = (seed(), short_or_long(SHORT, LONG));
        println!("seed {seed}: {} s of faults", time.as_secs());
        let services = Replicated::start_all(&BOTH, namespace)?;
        let loads = BOTH.iter().zip(&services).map(|(which, service)| Load::new(*which, service, seed));
        let loads: Vec<Load<'_>> = loads.collect();
        let targets = BOTH.map(Replicated::target);
        let mut injector = Injector::new(namespace, &targets, SeededRng::new(seed));
        let kinds = injector.kinds();

        let begun = Instant::now();
        let answers = |which| {
            let load = loads.iter().find(|load| load.which.target() == which).context("find its load")?;
            load.wait_more(ANSWERS, LIMIT)
        };
        // Inject every kind of fault, even on a slow machine.
        let goes_on = |faults: usize| faults < kinds || begun.elapsed() < time;
        let ((), heard) = under_load(&loads, || injector.run(goes_on, answers))?;
        println!("{}", injector.summary());
        for (load, heard) in loads.iter().zip(heard) {
            judge::judge(namespace, load, heard)?;
        }
        Ok(())
    })
}

/// Runs `happens` under load. Returns its result and one client history per load.
fn under_load<T>(loads: &[Load<'_>], happens: impl FnOnce() -> Result<T>) -> Result<(T, Vec<Vec<Heard>>)> {
    std::thread::scope(|scope| {
        let clients: Vec<Vec<_>> = loads.iter().map(|load| load.start(scope)).collect();
        let happened = happens();
        loads.iter().for_each(Load::stop);
        let mut heard = Vec::new();
        for clients in clients {
            let mut all = Vec::new();
            for client in clients {
                all.extend(client.join().map_err(|_| anyhow!("a client panicked"))?);
            }
            heard.push(all);
        }
        Ok((happened?, heard))
    })
}
