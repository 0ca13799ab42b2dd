//! Draws results against offered load as an SVG line chart. The load's axis is logarithmic.

use std::fmt::{self, Display, Formatter};

use crate::engine::CAPACITY;
use crate::traffic::SPIKE_SECONDS;

const WIDTH: usize = 720;
const HEIGHT: usize = 360;
const LEFT: usize = 56;
const RIGHT: usize = 570;
/// The line of zero results. Each result is one pixel above it.
const BOTTOM: usize = 305;
const MAX_RESULTS: usize = 250;
const GRID_STEP: usize = 50;
const STYLE: &str = "text{font:13px Helvetica,Arial,sans-serif}.title{font-weight:bold}.middle{text-anchor:middle}\
    .end{text-anchor:end}path{stroke:#d1d9e0}.capacity{stroke:#59636e;stroke-dasharray:5}\
    polyline{fill:none;stroke-width:2}";

pub(crate) struct Point {
    /// A multiple of the capacity.
    pub(crate) load: f64,
    pub(crate) with_queue: usize,
    pub(crate) without_queue: usize,
}

/// Displays as an SVG document. It needs at least two points, in order of their load.
pub(crate) struct Plot<'a>(pub(crate) &'a [Point]);

impl Display for Plot<'_> {
    fn fmt(&self, svg: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            svg,
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}">"#
        )?;
        writeln!(svg, r#"<style>{STYLE}</style><rect width="100%" height="100%" fill="white"/>"#)?;
        self.draw_axes(svg)?;
        self.draw_series(svg, "Without the queue", "#bc4c00", |point| point.without_queue)?;
        self.draw_series(svg, "With the queue", "#0550ae", |point| point.with_queue)?;
        writeln!(svg, "</svg>")
    }
}

impl Plot<'_> {
    fn draw_axes(&self, svg: &mut Formatter<'_>) -> fmt::Result {
        text(
            svg,
            16,
            22,
            "title",
            format!("Results that reach their clients, from {SPIKE_SECONDS} s of traffic"),
        )?;
        for results in (0..=MAX_RESULTS).step_by(GRID_STEP) {
            writeln!(svg, r#"<path d="M{LEFT} {}H{RIGHT}"/>"#, y(results))?;
            text(svg, LEFT - 10, y(results), "end", results)?;
        }
        let capacity = y((CAPACITY * SPIKE_SECONDS) as usize);
        writeln!(svg, r#"<path class="capacity" d="M{LEFT} {capacity}H{RIGHT}"/>"#)?;
        text(svg, LEFT + 4, capacity - 10, "label", "Capacity")?;
        for point in self.0 {
            text(svg, self.x(point), BOTTOM + 16, "middle", point.load)?;
        }
        text(svg, LEFT.midpoint(RIGHT), BOTTOM + 38, "middle", "Offered load, as a multiple of the capacity")
    }

    fn draw_series(
        &self,
        svg: &mut Formatter<'_>,
        name: &str,
        color: &str,
        results: fn(&Point) -> usize,
    ) -> fmt::Result {
        writeln!(svg, r#"<g fill="{color}">"#)?;
        let mut line = Vec::new();
        for point in self.0 {
            let x = self.x(point);
            let y = y(results(point));
            writeln!(svg, r#"<circle cx="{x}" cy="{y}" r="4"><title>{}</title></circle>"#, results(point))?;
            line.push(format!("{x},{y}"));
        }
        text(svg, RIGHT + 12, y(results(self.last())), "label", name)?;
        writeln!(svg, r#"<polyline stroke="{color}" points="{}"/></g>"#, line.join(" "))
    }

    fn x(&self, point: &Point) -> usize {
        let lowest = self.0[0].load;
        let share = (point.load / lowest).log(self.last().load / lowest);
        LEFT + (share * (RIGHT - LEFT) as f64).round() as usize
    }

    fn last(&self) -> &Point {
        &self.0[self.0.len() - 1]
    }
}

fn y(results: usize) -> usize {
    BOTTOM.saturating_sub(results)
}

fn text(svg: &mut Formatter<'_>, x: usize, y: usize, class: &str, content: impl Display) -> fmt::Result {
    writeln!(svg, r#"<text class="{class}" x="{x}" y="{y}" dy="4">{content}</text>"#)
}
