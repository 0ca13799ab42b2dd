//! Draws recorded ratios as an SVG chart, with a dot for each median and a bar for its range.

use std::fmt::{self, Formatter};

use crate::results::{Quantity, Record};

const WIDTH: usize = 880;
const MARGIN: usize = 16;
const LINE: usize = 22;
const BASELINE_COLUMN: usize = 316;
const PLOT_LEFT: f64 = 460.0;
const PLOT_WIDTH: f64 = 270.0;
/// The lines of a panel besides its rows: the title, the column headings and a gap.
const PANEL_LINES: usize = 3;
const PANELS: [(Quantity, &str); 2] = [
    (Quantity::Rate, "Rate relative to the baseline (higher is better)"),
    (Quantity::Time, "Time relative to the baseline (lower is better)"),
];
const STYLE: &str = "text{font:13px Helvetica,Arial,sans-serif;fill:#1f2328}.title{font-weight:bold}\
    .muted,.tick{fill:#59636e}.tick{text-anchor:middle}.end{text-anchor:end}.stripe{fill:#f6f8fa}\
    .grid{stroke:#d1d9e0}.parity{stroke:#1f2328}.range{stroke:#80b8f0;stroke-width:6}circle{fill:#0550ae}";

/// The records that have a row in the Markdown `page`. The others are variants, which only the results file keeps.
pub fn shown_on(page: &str, mut records: Vec<Record>) -> Vec<Record> {
    records.retain(|record| page.contains(&format!("\n| {} |", record.work)));
    records
}

/// Displays as an SVG document.
#[derive(Debug)]
pub struct Chart<'a>(pub &'a [Record]);

impl fmt::Display for Chart<'_> {
    fn fmt(&self, svg: &mut Formatter<'_>) -> fmt::Result {
        let mut panels = Vec::new();
        let mut height = 0;
        for (quantity, title) in PANELS {
            let records: Vec<_> = self.0.iter().filter(|record| record.quantity == quantity).collect();
            if !records.is_empty() {
                let top = height;
                height += (records.len() + PANEL_LINES) * LINE;
                panels.push(Panel { title, top, axis: Axis::covering(&records), records });
            }
        }
        writeln!(
            svg,
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">"#
        )?;
        writeln!(svg, r#"<style>{STYLE}</style><rect width="100%" height="100%" fill="white"/>"#)?;
        panels.iter().try_for_each(|panel| panel.draw(svg))?;
        writeln!(svg, "</svg>")
    }
}

/// A logarithmic axis between two powers of two, so that half and double are equally far from 1.
struct Axis {
    first_power: i32,
    last_power: i32,
}

impl Axis {
    fn covering(records: &[&Record]) -> Self {
        let lowest = records.iter().map(|record| record.ratios.lowest()).fold(0.5, f64::min);
        let highest = records.iter().map(|record| record.ratios.highest()).fold(2.0, f64::max);
        Self { first_power: lowest.log2().floor() as i32, last_power: highest.log2().ceil() as i32 }
    }

    fn x(&self, ratio: f64) -> usize {
        let share =
            (ratio.log2() - f64::from(self.first_power)) / f64::from(self.last_power - self.first_power);
        (PLOT_LEFT + share * PLOT_WIDTH).round() as usize
    }
}

struct Panel<'a> {
    title: &'a str,
    top: usize,
    axis: Axis,
    records: Vec<&'a Record>,
}

impl Panel<'_> {
    fn draw(&self, svg: &mut Formatter<'_>) -> fmt::Result {
        let headings = self.top + 2 * LINE;
        text(svg, MARGIN, self.top + LINE, "title", self.title)?;
        text(svg, MARGIN, headings, "muted", "Work")?;
        text(svg, BASELINE_COLUMN, headings, "muted", "Baseline")?;
        text(svg, WIDTH - MARGIN, headings, "muted end", "Median (range)")?;
        self.draw_grid(svg, headings)?;
        for (row, record) in self.records.iter().enumerate() {
            let y = headings + (row + 1) * LINE;
            let ratios = &record.ratios;
            let [left, middle, right] =
                [ratios.lowest(), ratios.median(), ratios.highest()].map(|ratio| self.axis.x(ratio));
            text(svg, MARGIN, y, "work", &record.work)?;
            text(svg, BASELINE_COLUMN, y, "muted", &record.baseline)?;
            writeln!(
                svg,
                r#"<path class="range" d="M{left} {y}H{right}"/><circle cx="{middle}" cy="{y}" r="4"/>"#
            )?;
            text(svg, WIDTH - MARGIN, y, "end", &ratios.to_string())?;
        }
        Ok(())
    }

    fn draw_grid(&self, svg: &mut Formatter<'_>, headings: usize) -> fmt::Result {
        let top = headings + LINE / 2;
        let bottom = top + self.records.len() * LINE;
        for y in (top..bottom).step_by(2 * LINE) {
            writeln!(svg, r#"<rect class="stripe" y="{y}" width="{WIDTH}" height="{LINE}"/>"#)?;
        }
        for power in self.axis.first_power..=self.axis.last_power {
            let ratio = 2_f64.powi(power);
            let x = self.axis.x(ratio);
            let label = if power < 0 { format!("1/{}", ratio.recip()) } else { ratio.to_string() };
            let class = if power == 0 { "parity" } else { "grid" };
            text(svg, x, headings, "tick", &label)?;
            writeln!(svg, r#"<path class="{class}" d="M{x} {top}V{bottom}"/>"#)?;
        }
        Ok(())
    }
}

/// Draws text that is vertically centred on `y`.
fn text(svg: &mut Formatter<'_>, x: usize, y: usize, class: &str, content: &str) -> fmt::Result {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    writeln!(svg, r#"<text class="{class}" x="{x}" y="{y}" dy="4">{content}</text>"#)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::results::{self, tests::record};

    #[test]
    fn a_row_has_its_range_and_median_on_a_logarithmic_axis() {
        let svg = Chart(&[record("A < B & C", &[0.25, 1.0, 4.0])]).to_string();
        assert!(svg.contains(r#"d="M460 66H730"/><circle cx="595""#), "{svg}");
        assert!(svg.contains(r#"class="parity" d="M595 "#), "{svg}");
        assert!(svg.contains("A &lt; B &amp; C"), "{svg}");
        assert!(!svg.contains("lower is better"), "{svg}");
    }

    #[test]
    fn the_manual_shows_the_recorded_results() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
        let records = results::read(&docs.join("benchmarks.jsonl")).unwrap();
        let read = |name| std::fs::read_to_string(docs.join(name)).unwrap();
        let page = read("benchmarks.md");
        let records = shown_on(&page, records);
        let is_current = read("benchmarks.svg") == Chart(&records).to_string();
        assert!(is_current, "run: cargo run -p decree-bench --bin chart -- docs/benchmarks.jsonl");
        for Record { work, ratios, .. } in records {
            let start = format!("| {work} |");
            let end = format!("| {ratios} |");
            let has_row = page.lines().any(|line| line.starts_with(&start) && line.ends_with(&end));
            assert!(has_row, "docs/benchmarks.md lacks the row {start} ... {end}");
        }
    }
}
