//! An engine's health, as the list of engines and the overview show it.

use decree_operator::model::reasons::Group;
use decree_operator::model::subscriptions;
use maud::{Markup, html};

use super::labels::{agreement, time};
use crate::client::source::Engine;
use crate::render::diagnosis::{Answer, Verdict};
use crate::render::finding::{Finding, Level};
use crate::render::html::{Tone, badge, fact, prose};
use crate::ui::route::View;
use crate::util::output::size;

pub(super) fn badges(engine: &Engine) -> Markup {
    let diagnosis = &engine.diagnosis;
    let has = |level: Level| {
        diagnosis.findings.iter().chain(&diagnosis.notes).any(|finding| finding.level == level)
    };
    let (tone, health) = match engine.export {
        Some(_) => (Tone::Info, "Export"),
        None if has(Level::Failure) => (Tone::Bad, "Failing"),
        None if has(Level::Warning) => (Tone::Warning, "Needs attention"),
        None if !diagnosis.gaps.is_empty() => (Tone::Neutral, "No known problem"),
        None => (Tone::Good, "Healthy"),
    };
    html! {
        (badge(tone, health))
        @if engine.read_only { (badge(Tone::Neutral, "Read-only")) }
        (agreement(engine.digests))
    }
}

/// The items of a `dl`.
pub(super) fn facts(engine: &Engine) -> Markup {
    let ready = engine.agents.iter().filter(|agent| agent.ready).count();
    // An agent's own report is newer than the group's status.
    let leading = engine.agents.iter().find(|agent| agent.status.iter().any(|status| status.is_leader()));
    let leader = leading.map(|agent| &agent.name).or(engine.leader.as_ref());
    let backlog: i64 = engine.subscriptions.iter().map(|subscription| subscription.backlog).sum();
    html! {
        @if let Some(export) = engine.export.as_ref().map(|export| export.summary()) {
            (fact("Commands", export.commands))
            (fact("Last position", export.last.0))
            (fact("Ends at", time(export.time)))
            (fact("Classes", export.classes.join(", ")))
            (fact("Size", size(export.bytes)))
        } @else {
            (fact("Agents ready", format!("{ready} of {}", engine.agents.len())))
            (fact("Backend", engine.backend))
            @if let Some(leader) = leader { (fact("Leader", leader)) }
            @if !engine.subscriptions.is_empty() { (fact("Unsent events", backlog)) }
        }
    }
}

/// The four answers, and then each problem with what to do about it. An export has none.
pub(super) fn diagnosis(engine: &Engine) -> Markup {
    let diagnosis = &engine.diagnosis;
    html! {
        @if engine.export.is_none() {
            dl.facts {
                @for answer in diagnosis.answers() { (fact(answer.group.question(), badge(tone(&answer), answer.describe()))) }
            }
        }
        @for (heading, entries) in diagnosis.headings() {
            h3 { (heading) }
            @for entry in entries { (problem(engine, entry.finding)) }
        }
        @if !diagnosis.gaps.is_empty() { h3 { "Not checked" } }
        @for gap in &diagnosis.gaps { p.muted { (prose(&gap.why)) } }
    }
}

fn tone(answer: &Answer<'_>) -> Tone {
    match answer.verdict {
        Verdict::Yes if answer.group != Group::Advice => Tone::Bad,
        Verdict::Yes | Verdict::Possibly => Tone::Warning,
        Verdict::Unknown | Verdict::Accepted => Tone::Neutral,
        Verdict::No => Tone::Good,
    }
}

fn problem(engine: &Engine, finding: &Finding) -> Markup {
    let reason = finding.reason();
    let tone = if finding.level == Level::Failure { Tone::Bad } else { Tone::Warning };
    html! {
        div class={ "notice " (tone.class()) } {
            strong { (reason) }
            p { (prose(&finding.message)) }
            @if let Some(fix) = &finding.fix { p { b { "What to do: " } (prose(fix)) } }
            @if reason == "Diverged" { p { a href=(View::Divergence.link(&engine.name)) { "Compare the responses" } } }
            @if reason == subscriptions::CONDITION { p { a href=(View::Events.link(&engine.name)) { "List the events" } } }
        }
    }
}
