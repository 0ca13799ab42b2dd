//! Runs the cases in `alerts.yaml` with promtool, against the rules as the chart renders them.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::tools::{self, items, text};

const CASES: &str = include_str!("alerts.yaml");

#[test]
#[ignore = "needs Helm and promtool: cargo verify"]
fn each_alert_fires_and_stays_quiet_when_it_should() -> Result<()> {
    let file = tools::rule_file("")?;
    let cases: Value = serde_yaml::from_str(CASES)?;
    let checks: Vec<&Value> =
        items(&cases["tests"]).flat_map(|case| items(&case["alert_rule_test"])).collect();
    for rule in tools::rules(&file) {
        let rule_checks = checks.iter().filter(|check| check["alertname"] == rule["alert"]);
        let fires: Vec<bool> =
            rule_checks.map(|check| items(&check["exp_alerts"]).next().is_some()).collect();
        assert!(
            fires.contains(&true) && fires.contains(&false),
            "{} needs a firing and a quiet case",
            rule["alert"]
        );
    }

    run_cases(&file, CASES)
}

/// The rows of one of the catalog's files: each name, and the text of its traits.
fn catalog(file: &str) -> Result<Vec<(String, String)>> {
    let source = tools::read(&format!("operator/src/model/reasons/{file}.rs"))?;
    let rows = source.lines().filter_map(|line| line.trim_start().strip_suffix(']')?.split_once(" ["));
    let rows: Vec<_> = rows.map(|(name, traits)| (name.to_owned(), traits.to_owned())).collect();
    ensure!(rows.len() > 10, "{file} has too few rows: {rows:?}");
    Ok(rows)
}

#[test]
#[ignore = "needs Helm and promtool: cargo verify"]
fn each_reason_of_the_first_three_groups_has_one_alert_that_ends_with_it() -> Result<()> {
    let file = tools::rule_file("")?;
    let rules = tools::rules(&file);
    let groups =
        [("NotServing", "not_serving"), ("CopiesDiffer", "copies_differ"), ("DataAtRisk", "data_at_risk")];
    let mut series = Vec::new();
    let mut expected = Vec::new();
    for (group, source) in groups.into_iter().chain([("Advice", "advice"), ("", "normal")]) {
        for (reason, traits) in catalog(source)? {
            if !traits.contains("CheckOnly") {
                let labels = format!(r#"reason="{reason}", namespace="shop", pod="a""#);
                series.push(format!(r#"decree_trouble{{engine="shop/sidecar", {labels}}}"#));
                series.push(format!(
                    r#"decree_operator_reason{{engine="shop/operator", group="{group}", ready="true", {labels}}}"#
                ));
            }
            // Each alert has a firing case of its own.
            if let Some(alert) = traits.split('"').nth(1) {
                ensure!(rules.iter().any(|rule| rule["alert"] == alert), "{reason} is covered by no {alert}");
            } else if groups.iter().any(|(name, _)| *name == group) {
                for engine in ["sidecar", "operator"] {
                    let labels = format!(
                        r#"{{alertname="Decree{group}", engine="shop/{engine}", reason="{reason}"}}"#
                    );
                    expected.push(json!({"labels": labels, "value": 1}));
                }
            }
        }
    }
    let firing = r#"count by (alertname, engine, reason) (ALERTS{alertstate="firing", reason!=""})"#;
    let case = json!({
        "interval": "1m",
        "input_series": series.iter().map(|series| json!({"series": series, "values": "1x20 stale"})).collect::<Vec<_>>(),
        "promql_expr_test": [
            {"expr": firing, "eval_time": "5m", "exp_samples": []},
            {"expr": firing, "eval_time": "16m", "exp_samples": expected},
            {"expr": firing, "eval_time": "22m", "exp_samples": []},
        ],
    });
    let cases = json!({"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": [case]});
    run_cases(&file, &serde_yaml::to_string(&cases)?)
}

fn run_cases(rules: &Value, cases: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("rules.yaml"), serde_yaml::to_string(rules)?)?;
    fs::write(directory.path().join("cases.yaml"), cases)?;
    for arguments in [["check", "rules", "rules.yaml"], ["test", "rules", "cases.yaml"]] {
        tools::run(Command::new("promtool").args(arguments).current_dir(&directory))?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn each_alert_is_documented_and_points_to_a_section_that_exists() -> Result<()> {
    let guide = tools::read("docs/how-to/monitor.md")?;
    for rule in tools::rules(&tools::rule_file("")?) {
        let name = text(&rule["alert"]);
        let row = format!("| `{name}` | {} |", text(&rule["labels"]["severity"]));
        assert!(guide.contains(&row), "monitor.md lacks the row {row}");
        assert_ne!(text(&rule["annotations"]["summary"]), "", "{name}");

        let (page, anchor) =
            text(&rule["annotations"]["runbook"]).split_once('#').context(name.to_owned())?;
        let page = tools::read(page)?;
        let headings = page.lines().filter_map(|line| line.strip_prefix("##")?.split_once(' '));
        let mut anchors = headings.map(|(_, heading)| heading.to_lowercase().replace(' ', "-"));
        assert!(anchors.any(|other| other == anchor), "the runbook of {name} has no section {anchor}");
    }
    Ok(())
}
