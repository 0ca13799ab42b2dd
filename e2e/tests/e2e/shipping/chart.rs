//! The chart's optional objects and their values.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::tools::{self, items, of_kind, render, text};

const ALL: &str = "podMonitor.enabled=true,prometheusRule.enabled=true,grafanaDashboard.enabled=true";

#[test]
#[ignore = "needs Helm: cargo verify"]
fn monitoring_is_off_by_default_and_only_adds_objects() -> Result<()> {
    let default = render("")?;
    let all = render(ALL)?;
    let (kept, added): (Vec<_>, Vec<_>) = all.iter().partition(|object| default.contains(object));
    assert_eq!(kept.len(), default.len());
    let added: Vec<&str> = added.iter().map(|object| text(&object["kind"])).collect();
    assert_eq!(added, ["ConfigMap", "PodMonitor", "PodMonitor", "PodMonitor", "PrometheusRule"]);
    // `helm upgrade --reuse-values` from an older release has none of these values.
    assert_eq!(render("podMonitor=null,prometheusRule=null,grafanaDashboard=null")?, default);
    Ok(())
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn the_pod_monitors_select_the_real_pods_and_ports() -> Result<()> {
    let objects = render("podMonitor.enabled=true,podMonitor.labels.release=prometheus")?;
    let operator = &of_kind(&objects, "Deployment")[0]["spec"]["template"];
    let agent: Value = serde_yaml::from_str(&tools::read("operator/tests/golden/smallest.injected.yaml")?)?;
    let monitors = of_kind(&objects, "PodMonitor");
    for (job, pod, containers) in
        [("decree-operator", operator, "containers"), ("decree-sidecar", &agent, "initContainers")]
    {
        let monitor = monitors.iter().find(|monitor| monitor["metadata"]["name"] == job).context(job)?;
        assert_eq!(monitor["metadata"]["labels"]["release"], "prometheus");
        let spec = &monitor["spec"];
        assert!(selects(&spec["selector"], &pod["metadata"]["labels"]), "{job}");
        assert_eq!(spec["namespaceSelector"]["any"] == true, job == "decree-sidecar");

        let endpoint = &spec["podMetricsEndpoints"][0];
        assert_eq!(
            endpoint["relabelings"],
            json!([{"action": "replace", "targetLabel": "job", "replacement": job}])
        );
        let container = &pod["spec"][containers][0];
        let port = items(&container["ports"]).find(|port| port["name"] == endpoint["port"]).context(job)?;
        // Both programs serve their metrics on the port of their probes.
        let probed = &container["readinessProbe"]["httpGet"]["port"];
        assert!(*probed == port["name"] || *probed == port["containerPort"], "{job}: {port}");
    }

    let both = render("podMonitor.enabled=true,serviceMonitor.enabled=true")?;
    let names: Vec<_> =
        of_kind(&both, "PodMonitor").iter().map(|monitor| text(&monitor["metadata"]["name"])).collect();
    assert_eq!(names, ["decree-sidecar", "decree-voter"], "the ServiceMonitor already scrapes the operator");
    Ok(())
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn dedicated_voters_are_scraped_like_sidecars_under_their_own_job() -> Result<()> {
    let objects = render("podMonitor.enabled=true,watchNamespaces={shop}")?;
    let monitors = of_kind(&objects, "PodMonitor");
    let spec = |name: &'static str| {
        let monitor = monitors.iter().find(|monitor| monitor["metadata"]["name"] == name);
        monitor.map(|monitor| monitor["spec"].clone()).context(name)
    };
    let mut expected = spec("decree-sidecar")?;
    expected["selector"]["matchExpressions"][0]["key"] = json!("decree.dev/voter");
    expected["podMetricsEndpoints"][0]["relabelings"][0]["replacement"] = json!("decree-voter");
    assert_eq!(spec("decree-voter")?, expected);
    Ok(())
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn watch_namespaces_moves_every_namespaced_permission_into_roles() -> Result<()> {
    let default = render("")?;
    let limited = render("watchNamespaces={shop,bank}")?;
    assert_eq!(render("watchNamespaces=null")?, default);
    let cluster_rules = |objects: &[Value]| -> Vec<Value> {
        let roles = of_kind(objects, "ClusterRole").into_iter();
        let operator_roles = roles.filter(|role| role["metadata"]["name"] == "decree");
        operator_roles.flat_map(|role| items(&role["rules"])).cloned().collect()
    };
    let kept = cluster_rules(&limited);
    let resources: Vec<_> = kept.iter().flat_map(|rule| items(&rule["resources"])).map(text).collect();
    let cluster_scoped = [
        "tokenreviews",
        "namespaces",
        "storageclasses",
        "ciliumclusterwidenetworkpolicies",
        "globalnetworkpolicies",
        "clusternetworkpolicies",
        "baselineadminnetworkpolicies",
        "mutatingwebhookconfigurations",
    ];
    assert_eq!(resources, cluster_scoped);
    let moved: Value = cluster_rules(&default).into_iter().filter(|rule| !kept.contains(rule)).collect();
    for namespace in ["shop", "bank"] {
        let role =
            of_kind(&limited, "Role").into_iter().find(|role| role["metadata"]["namespace"] == namespace);
        assert_eq!(role.context(namespace)?["rules"], moved);
    }

    let selector = &of_kind(&limited, "MutatingWebhookConfiguration")[0]["webhooks"][0]["namespaceSelector"];
    assert_eq!(selector["matchExpressions"][0]["values"], json!(["shop", "bank", "decree-system"]));
    let operator = &of_kind(&limited, "Deployment")[0]["spec"]["template"]["spec"]["containers"][0];
    let expected = json!({"name": "DECREE_WATCH_NAMESPACE", "value": "shop,bank"});
    assert!(items(&operator["env"]).any(|variable| *variable == expected), "{operator}");
    for invalid in ["shop", "{shop,shop}", "{shop-*}"] {
        assert!(render(&format!("watchNamespaces={invalid}")).is_err(), "{invalid}");
    }
    Ok(())
}

fn selects(selector: &Value, labels: &Value) -> bool {
    let mut equal = selector["matchLabels"].as_object().into_iter().flatten();
    let exists = |term: &Value| term["operator"] == "Exists" && labels[text(&term["key"])].is_string();
    selector.is_object()
        && equal.all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).all(exists)
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn the_rendered_rules_equal_the_alerts_file_unless_values_change_them() -> Result<()> {
    let plain: Value = serde_yaml::from_str(&tools::read("charts/decree/files/alerts.yaml")?)?;
    assert_eq!(tools::rule_file("")?, plain);

    let changed = tools::rule_file(
        "prometheusRule.disabled={DecreeNoLeader},prometheusRule.repositoryUrl=https://git.example/",
    )?;
    let rules = tools::rules(&changed);
    assert_eq!(rules.len(), tools::rules(&plain).len() - 1);
    for rule in rules {
        assert_ne!(rule["alert"], "DecreeNoLeader");
        let annotations = &rule["annotations"];
        assert_eq!(
            annotations["runbook_url"],
            format!("https://git.example/{}", text(&annotations["runbook"]))
        );
    }

    for (misspelled, named) in
        [("prometheusRule.disabled={DecreeNoLeadr}", "DecreeNoLeadr"), ("podMonitor.enable=true", "enable")]
    {
        let error = tools::rule_file(misspelled).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
    Ok(())
}

#[test]
#[ignore = "needs Helm: cargo verify"]
fn the_dashboard_config_map_has_the_dashboard_file_and_the_grafana_label() -> Result<()> {
    let objects = render("grafanaDashboard.enabled=true")?;
    let map = of_kind(&objects, "ConfigMap")[0];
    assert_eq!(map["metadata"]["labels"]["grafana_dashboard"], "1");
    assert_eq!(map["data"]["decree.json"], tools::read("charts/decree/files/dashboard.json")?);

    let objects = render(
        "grafanaDashboard.enabled=true,grafanaDashboard.namespace=grafana,grafanaDashboard.labels.own=x",
    )?;
    let metadata = &of_kind(&objects, "ConfigMap")[0]["metadata"];
    assert_eq!((text(&metadata["namespace"]), text(&metadata["labels"]["own"])), ("grafana", "x"));
    Ok(())
}
