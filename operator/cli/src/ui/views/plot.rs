//! Plots one value of the samples over time.

use maud::{Markup, html};

use crate::ui::history::{History, Sample};

const MIN_SECONDS: f64 = 30.0;
/// The top of the plot, as a multiple of the peak.
const HEADROOM: f64 = 1.15;

/// The line has a gap wherever `value` is `None`. Coordinates are percentages.
pub(super) fn render(history: &History, unit: &str, value: fn(&Sample) -> Option<f64>) -> Markup {
    let samples = &history.samples;
    let age = |sample: &Sample| samples.back().map_or(0.0, |last| (last.time - sample.time).as_secs_f64());
    let seconds = samples.front().map_or(0.0, age).max(MIN_SECONDS);
    let peak = samples.iter().filter_map(value).fold(0.0, f64::max);
    let point = |sample: &Sample| {
        Some((
            100.0 * (1.0 - age(sample) / seconds),
            100.0 * (1.0 - value(sample)? / peak.max(1.0) / HEADROOM),
        ))
    };
    let points: Vec<_> = samples.iter().map(point).collect();
    html! {
        p {
            @if let Some(latest) = samples.back().and_then(value) {
                span.reading { (rounded(latest)) } " " span.muted { (unit) }
            } @else {
                span.reading.muted { @if samples.len() < 2 { "Measuring…" } @else { "No traffic" } }
            }
        }
        svg.plot viewBox="0 0 100 100" preserveAspectRatio="none" height="72" aria-hidden="true" {
            path d="M0 0H100M0 50H100M0 100H100" {}
            @for run in points.split(Option::is_none).filter_map(area) { (run) }
        }
        div.axis { span { (rounded(seconds)) " s ago" } span { "Peak " (rounded(peak)) } span { "Now" } }
    }
}

fn area(run: &[Option<(f64, f64)>]) -> Option<Markup> {
    let first = (*run.first()?)?;
    let last = (*run.last()?)?;
    // The repeated point makes a single sample visible.
    let points: Vec<_> = run.iter().flatten().chain([&last]).map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let line = points.join(" ");
    Some(html! {
        polygon points=(format!("{:.1},100 {line} {:.1},100", first.0, last.0)) {}
        polyline points=(line) {}
    })
}

fn rounded(value: f64) -> String {
    let decimals = usize::from(value < 10.0 && value.fract() > 0.0);
    format!("{value:.decimals$}")
}
