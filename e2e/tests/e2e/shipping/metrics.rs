//! Checks the queries of the dashboard and the alerts against what a running sidecar and operator export.

mod api_server;
mod exported;
mod operator;
mod process;
mod query;
mod sidecar;

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::tools::{self, items, text};
use exported::Exported;

#[test]
#[ignore = "needs Helm and the compiled sidecar and operator: cargo verify"]
fn every_metric_and_label_in_a_query_is_exported() -> Result<()> {
    let mut exported = Exported::default();
    // A dedicated voter is the same program, and exports the Raft metrics of a sidecar.
    let member = sidecar::scrape()?;
    for job in ["decree-sidecar", "decree-voter"] {
        exported.add_target(job, &member, &tools::path("sidecar/src"))?;
    }
    exported.add_target("decree-operator", &operator::scrape()?, &tools::path("operator/src"))?;
    exported.add_sources(&tools::path("crds/wire/src"))?;

    let file = tools::rule_file("")?;
    let alerts = tools::rules(&file).into_iter().map(|rule| (text(&rule["expr"]).to_owned(), String::new()));
    for (expression, legend) in alerts.chain(dashboard_queries()?) {
        exported.check(&expression, &legend).context(expression)?;
    }

    for (expression, legend, expected) in [
        ("max(decree_positon)", "", "decree_positon is not exported"),
        ("rate(decree_proposals_total{outcome=\"applied\"}[1m])", "", "no label outcome"),
        ("sum by (engine) (decree_operator_engines)", "", "no label engine"),
        ("decree_replica_state{state=~\"running|stopped\"}", "", "never has the value stopped"),
        ("decree_operator_reconcile_total{result!=\"okay\"}", "", "never has the value okay"),
        ("decree_trouble{reason=\"Divergd\"}", "", "never has the value Divergd"),
        ("sum by (engine) (decree_position)", "{{pod}}", "drops the label pod"),
    ] {
        let error = exported.check(expression, legend).unwrap_err().to_string();
        assert!(error.contains(expected), "{expression}: {error}");
    }
    Ok(())
}

#[test]
#[ignore = "needs promtool: cargo verify"]
fn the_dashboards_queries_are_valid_promql() -> Result<()> {
    let rule = |(n, (expression, _)): (usize, (String, String))| json!({"record": format!("query_{n}"), "expr": expression.replace("$__rate_interval", "2m")});
    let rules: Vec<Value> = dashboard_queries()?.into_iter().enumerate().map(rule).collect();
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, serde_yaml::to_string(&json!({"groups": [{"name": "dashboard", "rules": rules}]}))?)?;
    let report = tools::run(Command::new("promtool").args(["check", "rules"]).arg(file.path()))?;
    assert!(report.contains(&format!("{} rules found", rules.len())), "{report}");
    Ok(())
}

#[test]
fn the_dashboards_raft_queries_include_the_voters_which_have_no_class() -> Result<()> {
    for (expression, _) in dashboard_queries()? {
        assert!(!(expression.contains("decree_raft_") && expression.contains("$class")), "{expression}");
    }
    Ok(())
}

/// The expression and the legend of each query of a panel or a variable.
fn dashboard_queries() -> Result<Vec<(String, String)>> {
    let dashboard: Value = serde_json::from_str(&tools::read("charts/decree/files/dashboard.json")?)?;
    // Grafana stores the panels of a collapsed row inside the row.
    let panels = items(&dashboard["panels"]).flat_map(|panel| items(&panel["panels"]).chain([panel]));
    let mut queries = Vec::new();
    for panel in panels.filter(|panel| panel["type"] != "row") {
        assert!(panel["targets"][0].is_object(), "panel {} has no query", panel["title"]);
        let query =
            |target: &Value| (text(&target["expr"]).to_owned(), text(&target["legendFormat"]).to_owned());
        queries.extend(items(&panel["targets"]).map(query));
    }
    assert!(!queries.is_empty());
    for variable in items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
        let arguments =
            text(&variable["query"]).strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
        let (selector, label) =
            arguments.and_then(|both| both.rsplit_once(", ")).context("parse a variable")?;
        queries.push((selector.to_owned(), format!("{{{{{label}}}}}")));
    }
    Ok(queries)
}
