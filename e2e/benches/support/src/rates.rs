//! Compares the request rates of builds with that of a baseline, in alternating rounds.

use std::time::Duration;

use anyhow::Result;

use crate::clients::{Load, Sample};
use crate::numbers::{median, time};
use crate::report::{Report, Row, Series};
use crate::results::Quantity;
use crate::rounds::{Turn, turns};

#[derive(Clone, Debug)]
pub struct Rates {
    pub report: Report,
    /// The time that a contestant runs for one row, over all rounds.
    pub duration: Duration,
    /// The numbers of clients. Each gets a row.
    pub clients: Vec<usize>,
    /// See [`Load::is_spread`].
    pub is_spread: bool,
}

impl Rates {
    /// The load of one turn.
    pub fn load(&self, clients: usize) -> Load {
        Load { clients, duration: self.duration / self.report.rounds, is_spread: self.is_spread }
    }

    /// Measures and reports `work`. `builds` has each build's name and its running system, which `run` gives one turn.
    ///
    /// Both functions must return only once their system has no backlog. See [`Sample::settle`].
    pub async fn compare<S>(
        &self,
        work: &str,
        builds: &[(&str, S)],
        run: impl AsyncFn(&S, Load) -> Result<Sample>,
        baseline: &str,
        run_baseline: impl AsyncFn(Load) -> Result<Sample>,
    ) -> Result<()> {
        for &clients in &self.clients {
            let work = with_clients(work, clients);
            let rows = self.measure(&work, clients, builds, &run, baseline, &run_baseline).await?;
            self.report.add(&work, baseline, Quantity::Rate, &rows)?;
        }
        Ok(())
    }

    /// The rounds of [`Self::compare`] for one number of clients. Returns each build's row without reporting it.
    pub async fn measure<'a, S>(
        &self,
        title: &str,
        clients: usize,
        builds: &[(&'a str, S)],
        run: impl AsyncFn(&S, Load) -> Result<Sample>,
        baseline: &str,
        run_baseline: impl AsyncFn(Load) -> Result<Sample>,
    ) -> Result<Vec<Row<'a>>> {
        let load = self.load(clients);
        let warm_up = Load { duration: load.duration / 2, ..load };
        run_baseline(warm_up).await?;
        for (_, system) in builds {
            run(system, warm_up).await?;
        }
        let mut baseline_samples = Vec::new();
        let mut samples = vec![Vec::new(); builds.len()];
        for turn in turns(self.report.rounds, builds.len()) {
            match turn {
                Turn::Baseline => baseline_samples.push(run_baseline(load).await?),
                Turn::Build(n) => samples[n].push(run(&builds[n].1, load).await?),
            }
        }
        eprintln!("{title}\n  {baseline}: {}", diagnostics(&baseline_samples));
        let mut rows = Vec::new();
        for ((build, _), samples) in builds.iter().zip(&samples) {
            eprintln!("  {build}: {}", diagnostics(samples));
            rows.push(Row { build, measured: series(samples), baseline: series(&baseline_samples) });
        }
        Ok(rows)
    }
}

/// The title of a row.
pub fn with_clients(work: &str, clients: usize) -> String {
    let noun = if clients == 1 { "client" } else { "clients" };
    format!("{work}, {clients} {noun}")
}

fn series(samples: &[Sample]) -> Series {
    let p50 = median(samples.iter().map(|sample| sample.p50.as_secs_f64()));
    Series { values: samples.iter().map(Sample::rate).collect(), details: vec![time(p50)] }
}

/// Each round's rate, and the medians that the table leaves out.
fn diagnostics(samples: &[Sample]) -> String {
    let rates: Vec<_> = samples.iter().map(Sample::rate).collect();
    let p99 = time(median(samples.iter().map(|sample| sample.p99.as_secs_f64())));
    let mut text = format!("{rates:.0?} per second; p99 {p99}");
    let catch_up = median(samples.iter().map(|sample| sample.catch_up.as_secs_f64()));
    if catch_up > 0.0 {
        text += &format!("; caught up in {}", time(catch_up));
    }
    let cpu: Vec<_> = (0..samples[0].cpu.len())
        .map(|process| time(median(samples.iter().map(|sample| sample.cpu_per_request(process)))))
        .collect();
    if !cpu.is_empty() {
        let memory = median(samples.iter().map(|sample| sample.memory_mb));
        text += &format!("; {memory:.0} MB; CPU per request, leader first: {}", cpu.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use clap::{Args, Command, FromArgMatches};

    use super::*;
    use crate::results::{self, tests::record};

    #[tokio::test]
    async fn the_recorded_ratios_are_independent_of_the_speed_of_each_round() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let flags = ["bench", "--rounds=3", "--record", file.path().to_str().unwrap()];
        let matches = Report::augment_args(Command::new("bench")).get_matches_from(flags);
        let report = Report::from_arg_matches(&matches).unwrap();
        let rates = Rates { report, duration: Duration::from_secs(3), clients: vec![1], is_spread: false };
        let turns = Cell::new(0);
        let run = async |requests: &usize, load: Load| {
            let speed = 1 + turns.replace(turns.get() + 1) / 3;
            Ok(Sample { requests: requests * speed, elapsed: load.duration, ..Sample::default() })
        };
        let builds = [("new", 75), ("old", 50)];
        rates.compare("Write", &builds, run, "etcd", async |load| run(&100, load).await).await.unwrap();
        assert_eq!(results::read(file.path()).unwrap(), [record("Write, 1 client", &[0.75; 3])]);
    }
}
