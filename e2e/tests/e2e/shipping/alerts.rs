//! Runs the cases in `alerts.yaml` with promtool, against the rules as the chart renders them.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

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

    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("rules.yaml"), serde_yaml::to_string(&file)?)?;
    fs::write(directory.path().join("cases.yaml"), CASES)?;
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
