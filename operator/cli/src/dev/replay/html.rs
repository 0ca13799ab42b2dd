//! The result of a replay as one self-contained HTML file.

use maud::{Markup, html};

use super::report::{Detail, Finding, Origin, Reference, Report};
use crate::render::html::comparison::side_by_side;
use crate::render::html::{Tone, badge, card, empty, fact, notice, standalone, table};

pub(super) fn render(report: &Report) -> String {
    let reference = match report.against {
        Reference::Recorded => "Recorded status",
        Reference::Baseline => "Baseline",
    };
    let counts = html! {
        @for row in &report.counts { tr { td { (row.count) } td.wrap { code { (row.route) } } td { (row.kind) } } }
    };
    let revisions = html! {
        @for revision in &report.revisions {
            tr {
                td { (revision.range.revision) }
                td { (revision.range.first.0) " to " (revision.range.last.0) }
                td { (revision.differences) }
            }
        }
    };
    let content = html! {
        div.row {
            h1 { "Backtest" }
            @if report.differs() { (badge(Tone::Bad, "Differs")) } @else { (badge(Tone::Good, "Equal")) }
        }
        dl.card.figures {
            (fact("Commands compared", report.compared_commands()))
            (fact("Queries compared", report.queries))
            (fact("Differences", report.differences))
            (fact("Compared with", reference))
        }
        @for caveat in report.caveats() { p.notice.neutral { (caveat) } }
        @if let Some(advice) = report.key_advice() { pre { (advice) } }
        @if let Some(failure) = &report.failure { (finding(failure, html! {})) }
        @if report.differs() {
            (card("Differences by route", table(&["Count", "Route", "Difference"], counts)))
        } @else {
            (empty("No differences", "The program gave the expected response to every request that was compared."))
        }
        @if !report.revisions.is_empty() {
            (card("Revisions", table(&["Revision", "Positions", "Differences"], revisions)))
        }
        @if !report.examples.is_empty() { h2 { "The first difference of each kind" } }
        @for (example, responses) in &report.examples {
            (finding(example, side_by_side(&[reference, "Program"], responses)))
        }
    };
    standalone("Backtest", content)
}

fn finding(finding: &Finding, comparison: Markup) -> Markup {
    let title = match finding.origin {
        Origin::Position(position) => format!("Position {position}"),
        Origin::Query(number) => format!("Query {number}"),
    };
    let content = html! {
        pre { (finding.request) }
        @if let Detail::Failure { error } = &finding.detail { (notice(Tone::Bad, "The replay ended here", error)) }
        (comparison)
    };
    card(&title, content)
}

#[cfg(test)]
mod tests {
    use decree_wire::document::backtest::CommandOutcome;

    use super::*;
    use crate::render::compare::response::Response;

    #[test]
    fn a_report_compares_one_example_of_each_kind_and_refers_to_no_other_file() {
        let mut report = Report::new(Reference::Baseline, None);
        let request =
            CommandOutcome { request: "POST /<b>?token=hunter2".into(), ..CommandOutcome::default() };
        for (number, field) in [(1, "a"), (2, "a"), (3, "b")] {
            let data = [1, 2].map(|value| format!(r#"{{"{field}": {value}}}"#));
            let responses = data.map(|data| Response { status: 200, data, ..Response::default() });
            report.compare(Origin::Query(number), &request, responses);
        }
        let page = render(&report);
        for present in ["Query 1", "Query 3", "field /b", "<mark>", "POST /&lt;b&gt;"] {
            assert!(page.contains(present), "{present}");
        }
        for absent in ["Query 2", "hunter2", "<b>", "<script", "href=", "src=", "url("] {
            assert!(!page.contains(absent), "{absent}");
        }
    }
}
