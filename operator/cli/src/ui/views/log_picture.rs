//! Draws the end of the log once for each agent, with the agent's place on it.

use maud::{Markup, html};

use crate::client::source::{Agent, Engine};
use crate::render::html::{Tone, badge};
use crate::ui::history::History;

/// The picture covers twice the largest lag, and at least this many entries. On the whole log, no lag would show.
const MIN_ENTRIES: u64 = 200;

pub(super) fn render(engine: &Engine, history: &History) -> Markup {
    let largest_lag = engine.agents.iter().filter_map(|agent| history.lag(agent)).max().unwrap_or(0);
    let start = history.end.saturating_sub(largest_lag.saturating_mul(2).max(MIN_ENTRIES));
    let place = |position: u64| {
        let share = position.saturating_sub(start) as f64 / (history.end - start).max(1) as f64;
        format!("{:.1}%", 100.0 * share.min(1.0))
    };
    let snapshots: Vec<_> = engine.snapshots.iter().filter(|snapshot| snapshot.position >= start).collect();
    html! {
        @for agent in &engine.agents {
            @let (tone, state) = state_of(agent);
            div class={ "lane " (tone.class()) } role="group" aria-label=(agent.name) {
                div.row {
                    h3 title=[agent.class.as_deref()] { (agent.name) }
                    span title=[agent.status.as_ref().err()] { (badge(tone, state)) }
                    @if agent.status.iter().any(|status| status.is_leader()) { (badge(Tone::Info, "Leader")) }
                }
                svg height="24" aria-hidden="true" {
                    line.track x2="100%" y1="12" y2="12" {}
                    @if let Some(position) = history.position(agent) {
                        line.applied x2=(place(position)) y1="12" y2="12" {}
                        circle.cursor cx=(place(position)) cy="12" r="9" {}
                    }
                    @for snapshot in snapshots.iter().filter(|snapshot| agent.class.as_ref() == Some(&snapshot.class)) {
                        line.snapshot x1=(place(snapshot.position)) x2=(place(snapshot.position)) y2="24" {}
                    }
                }
                div {
                    @if let Some(position) = history.position(agent) { code { (position) } " " }
                    span.muted { (describe_lag(history.lag(agent), agent.status.is_ok())) }
                }
            }
        }
        div.lane {
            span {}
            div.axis {
                span { "Position " (start) }
                @if !snapshots.is_empty() { span { "A line marks a snapshot" } }
                span { (history.end) }
            }
        }
    }
}

fn describe_lag(lag: Option<u64>, is_reachable: bool) -> String {
    match lag {
        Some(0) if is_reachable => "up to date".into(),
        Some(0) => "when last seen".into(),
        Some(entries) => format!("({entries} behind)"),
        None => "position unknown".into(),
    }
}

fn state_of(agent: &Agent) -> (Tone, &str) {
    let Ok(status) = &agent.status else { return (Tone::Bad, "Unreachable") };
    match status.replica.as_ref().map_or("Starting", |replica| replica.state.as_str()) {
        "Halted" => (Tone::Bad, "Halted"),
        _ if !status.is_active() => (Tone::Neutral, "Inactive"),
        _ if agent.ready => (Tone::Good, "Ready"),
        "Running" => (Tone::Warning, "Not ready"),
        "CatchingUp" => (Tone::Warning, "Catching up"),
        other => (Tone::Warning, other),
    }
}
