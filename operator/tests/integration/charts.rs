//! Checks the Helm charts against the code. The CRDs must match those generated from the Rust types
//! (`UPDATE_GOLDEN=1` rewrites them), and the templates must keep settings that the cluster tests do not
//! exercise.

use std::path::Path;

#[test]
fn the_charts_crds_match_the_generated_ones() {
    let generated = decree_operator::resources::crds::yaml().unwrap();
    crate::golden::assert_current("../charts/decree-crds/files/crds.yaml", &generated);
}

/// Reads a template of the operator's chart.
fn template(name: &str) -> String {
    let templates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/decree/templates");
    std::fs::read_to_string(templates.join(name)).unwrap()
}

#[test]
fn the_charts_pods_opt_out_of_service_meshes() {
    for name in ["deployment.yaml", "uninstall.yaml"] {
        let template = template(name);
        for opt_out in [
            "sidecar.istio.io/inject: \"false\"",
            "istio.io/dataplane-mode: none",
            "linkerd.io/inject: disabled",
        ] {
            assert!(template.contains(opt_out), "{name} lacks {opt_out}");
        }
    }
}

#[test]
fn aks_leaves_the_webhooks_namespace_selector_alone() {
    assert!(template("webhook.yaml").contains("admissions.enforcer/disabled: \"true\""));
}

#[test]
fn the_uninstall_hook_contains_only_a_job() {
    let uninstall = template("uninstall.yaml");
    let kinds: Vec<_> = uninstall.lines().filter(|line| line.starts_with("kind:")).collect();
    assert_eq!(kinds, ["kind: Job"], "some Argo CD releases never finish other hook kinds");
}

#[test]
fn the_chart_supports_host_networking_and_configurable_ports() {
    let deployment = template("deployment.yaml");
    for part in [
        "hostNetwork: true\n      dnsPolicy: ClusterFirstWithHostNet",
        "name: DECREE_HEALTH_ADDRESS\n          value: {{ .Values.healthPort | quote }}",
        "name: health\n          containerPort: {{ .Values.healthPort }}",
    ] {
        assert!(deployment.contains(part), "no {part}");
    }
    for name in ["deployment.yaml", "webhook.yaml", "servicemonitor.yaml"] {
        let template = template(name);
        let fixed = ["8080", "8443"].into_iter().find(|port| template.contains(port));
        assert_eq!(fixed, None, "{name} has a port that does not follow the values");
    }
}
