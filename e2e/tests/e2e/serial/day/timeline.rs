//! Reports what the clients saw in each phase, as a Markdown table.

use std::time::{Duration, Instant};

use super::clients::Write;

pub(super) const SPIKE: &str = "Tenfold spike";
const HEADER: &str = "| Start | Phase | Writes | Within 1 s | Slowest | Longest pause |\n\
                      | --- | --- | --- | --- | --- | --- |\n";

/// The name and the start of each phase.
#[derive(Default)]
pub(super) struct Timeline(Vec<(&'static str, Instant)>);

/// A write counts for the phase in which it was due.
struct Sample {
    phase: usize,
    latency: Duration,
    /// The time between its response and the previous response to any write.
    pause: Duration,
}

impl Timeline {
    pub(super) fn begin(&mut self, name: &'static str) {
        self.0.push((name, Instant::now()));
    }

    pub(super) fn report(&self, writes: &[Write]) -> String {
        self.table(writes.iter().map(|write| (write.due, write.answered)).collect())
    }

    fn table(&self, mut times: Vec<(Instant, Instant)>) -> String {
        times.sort_by_key(|(_, answered)| *answered);
        let mut samples = Vec::new();
        let mut previous = None;
        for (due, answered) in times {
            let phase = self.0.iter().rposition(|(_, start)| *start <= due).unwrap_or_default();
            let pause = answered - previous.replace(answered).unwrap_or(due);
            samples.push(Sample { phase, latency: answered - due, pause });
        }
        let mut table = HEADER.to_owned();
        for (phase, (name, start)) in self.0.iter().enumerate() {
            let seconds = (*start - self.0[0].1).as_secs();
            let cells = summarize(samples.iter().filter(|sample| sample.phase == phase));
            table += &format!("| {}:{:02} | {name} | {cells} |\n", seconds / 60, seconds % 60);
        }
        let cells = summarize(samples.iter().filter(|sample| self.0[sample.phase].0 != SPIKE));
        table + &format!("| | All but the spike | {cells} |\n")
    }
}

fn summarize<'a>(samples: impl Iterator<Item = &'a Sample> + Clone) -> String {
    let count = samples.clone().count();
    let quick = samples.clone().filter(|sample| sample.latency <= Duration::from_secs(1)).count();
    let share = 100.0 * quick as f64 / count.max(1) as f64;
    let slowest = samples.clone().map(|sample| sample.latency).max().unwrap_or_default();
    let pause = samples.map(|sample| sample.pause).max().unwrap_or_default();
    format!("{count} | {share:.1}% | {:.1} s | {:.1} s", slowest.as_secs_f64(), pause.as_secs_f64())
}

#[test]
fn a_write_counts_for_the_phase_in_which_it_was_due() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let timeline = Timeline(vec![("Calm", at(0)), (SPIKE, at(4))]);
    let table = timeline.table(vec![(at(4), at(20)), (at(0), at(1)), (at(2), at(5))]);
    let rows = "| 0:00 | Calm | 2 | 50.0% | 3.0 s | 4.0 s |\n\
                | 0:04 | Tenfold spike | 1 | 0.0% | 16.0 s | 15.0 s |\n\
                | | All but the spike | 2 | 50.0% | 3.0 s | 4.0 s |\n";
    assert_eq!(table, format!("{HEADER}{rows}"));
}
