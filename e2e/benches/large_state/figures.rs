//! The figures of one run, and the table of all runs.

use std::time::{Duration, Instant};

use decree_bench::numbers::time;

pub(crate) struct Figures {
    title: String,
    started: Instant,
    rows: Vec<(&'static str, String)>,
}

impl Figures {
    pub(crate) fn new(title: String) -> Self {
        eprintln!("{title}");
        Self { title, started: Instant::now(), rows: Vec::new() }
    }

    /// Also prints the figure, because a run takes minutes.
    pub(crate) fn add(&mut self, name: &'static str, value: String) {
        eprintln!("{:>5} s  {name}: {value}", self.started.elapsed().as_secs());
        self.rows.push((name, value));
    }

    pub(crate) fn add_time(&mut self, name: &'static str, duration: Duration) {
        self.add(name, time(duration.as_secs_f64()));
    }
}

pub(crate) fn print_table(columns: &[Figures]) {
    let Some(first) = columns.first() else { return };
    let titles: Vec<_> = columns.iter().map(|column| column.title.as_str()).collect();
    println!("| | {} |\n| --- |{}", titles.join(" | "), " --- |".repeat(columns.len()));
    for (index, (name, _)) in first.rows.iter().enumerate() {
        let cells: Vec<_> = columns.iter().map(|column| column.rows[index].1.as_str()).collect();
        println!("| {name} | {} |", cells.join(" | "));
    }
}
