//! Checks the values that the webhook copies into pods, which Kubernetes validates only when a pod is created.
//!
//! Only values with which no pod can run are rejected. The CRD's patterns already cover the names of the engine, its
//! classes and its variables.

use std::collections::BTreeMap;

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::sidecar::Sidecar;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::model::conditions::ValidationErrors;
use crate::model::quantity;

const STANDARD_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// No container starts with less. Such a limit is a mistake in the unit, as in `256m` or `256`.
const MIN_MEMORY_BYTES: f64 = 1_048_576.0;
/// The relative rounding error between two spellings of one quantity.
const TOLERANCE: f64 = 1e-12;

pub(super) fn check(spec: &DecisionEngineSpec, errors: &mut ValidationErrors) {
    let Sidecar { image, resources, volume, env } = &spec.sidecar;
    if let Some(image) = image.as_ref().filter(|image| !image.is_empty()) {
        errors.require(
            is_image(image),
            format!("spec.sidecar.image must be an image reference such as registry.example/sidecar:1.0, not {image:?}"),
        );
    }
    if let Some(resources) = resources {
        check_resources("spec.sidecar.resources", resources, errors);
    }
    if let Some(volume) = volume {
        errors.require(
            is_dns_label(&volume.name),
            format!("spec.sidecar.volume.name must be a DNS label such as raft-log, not {:?}", volume.name),
        );
    }
    let mut check_variable = |field: String, value: &str| {
        errors.require(!value.contains('\0'), format!("{field} must not contain a NUL character"));
    };
    for variable in env {
        check_variable(format!("spec.sidecar.env[{}].value", variable.name), &variable.value);
    }
    for agent in &spec.agents {
        let hook = agent.app.deterministic.as_ref();
        for (field, value) in [
            ("apply.path", agent.apply.as_ref().map(|apply| apply.path.as_str())),
            ("app.deterministic.pythonPath", hook.and_then(|hook| hook.python_path.as_deref())),
            ("app.deterministic.nodeOptions", hook.and_then(|hook| hook.node_options.as_deref())),
            ("app.deterministic.javaToolOptions", hook.and_then(|hook| hook.java_tool_options.as_deref())),
        ] {
            check_variable(format!("spec.agents[{}].{field}", agent.class), value.unwrap_or_default());
        }
    }
}

/// Checks a container's requests and limits, which come from `field`.
pub(crate) fn check_resources(field: &str, resources: &ResourceRequirements, errors: &mut ValidationErrors) {
    let limits = amounts(&format!("{field}.limits"), resources.limits.as_ref(), errors);
    errors.require(
        limits.get("memory").is_none_or(|bytes| *bytes <= 0.0 || *bytes >= MIN_MEMORY_BYTES),
        format!("{field}.limits.memory is less than 1Mi: use the unit Mi or Gi, for example 256Mi"),
    );
    for (name, request) in amounts(&format!("{field}.requests"), resources.requests.as_ref(), errors) {
        let Some(limit) = limits.get(name).copied() else { continue };
        let is_equal = (request - limit).abs() <= limit * TOLERANCE;
        let may_be_less = STANDARD_RESOURCES.contains(&name) || name.contains("kubernetes.io/");
        let rule = if may_be_less { "not exceed" } else { "equal" };
        errors.require(
            is_equal || (may_be_less && request < limit),
            format!("{field}.requests.{name} must {rule} limits.{name}"),
        );
    }
}

/// The valid amounts by resource name. Records an error for the others.
fn amounts<'a>(
    field: &str,
    list: Option<&'a BTreeMap<String, Quantity>>,
    errors: &mut ValidationErrors,
) -> BTreeMap<&'a str, f64> {
    let mut valid = BTreeMap::new();
    for (name, amount) in list.into_iter().flatten() {
        let field = format!("{field}.{name}");
        errors.require(
            STANDARD_RESOURCES.contains(&name.as_str())
                || name.starts_with("hugepages-")
                || name.contains('/'),
            format!("{field} is not a container resource: use cpu, memory or ephemeral-storage"),
        );
        // The API server ignores surrounding spaces, and reads a unit without a number as zero.
        let text = amount.0.trim();
        let value = if text.is_empty() {
            None
        } else {
            quantity::parse(text).or_else(|| quantity::parse(&format!("0{text}")))
        };
        match value {
            None => errors.require(false, quantity::error(&field, amount)),
            Some(value) if value < 0.0 => errors.require(false, format!("{field} must not be negative")),
            Some(value) => _ = valid.insert(name.as_str(), value),
        }
    }
    valid
}

/// Rejects stray characters, a URL scheme, an empty part and upper case in the repository.
fn is_image(image: &str) -> bool {
    let path = image.split_once('/').map_or(image, |(_, path)| path);
    let repository = path.split([':', '@']).next().unwrap_or_default();
    image.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@+[]".contains(c))
        && !image.starts_with(['/', ':', '@'])
        && !path.split(['/', ':', '@']).any(str::is_empty)
        && !repository.chars().any(|c| c.is_ascii_uppercase())
}

fn is_dns_label(name: &str) -> bool {
    name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-')) && name.trim_matches('-') == name
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_of(sidecar: &str) -> String {
        let mut errors = ValidationErrors::default();
        check(
            &serde_yaml::from_str(&format!("{{agents: [], sidecar: {{{sidecar}}}}}")).unwrap(),
            &mut errors,
        );
        errors.into_message().unwrap_or_default()
    }

    #[test]
    fn values_that_no_pod_can_have_are_rejected() {
        for (sidecar, expected) in [
            ("resources: {limits: {memory: 256MiB}}", "write 256Mi"),
            ("resources: {limits: {memory: 256m}}", "limits.memory is less than 1Mi"),
            ("resources: {requests: {cpu: ''}}", "requests.cpu must be a quantity"),
            ("resources: {requests: {cpu: '-1'}}", "must not be negative"),
            ("resources: {limits: {mem: 1Gi}}", "limits.mem is not a container resource"),
            ("resources: {requests: {cpu: 600m}, limits: {cpu: '0.5'}}", "must not exceed limits.cpu"),
            ("resources: {requests: {a.example/b: '1'}, limits: {a.example/b: '2'}}", "must equal"),
            ("image: 'sidecar:1 '", "spec.sidecar.image"),
            ("image: 'https://registry.example/sidecar'", "spec.sidecar.image"),
            ("image: 'decree/sidecar:'", "spec.sidecar.image"),
            ("image: 'decree/sidecar:${TAG}'", "spec.sidecar.image"),
            ("image: registry.example/Team/sidecar", "spec.sidecar.image"),
            ("volume: {name: raft_log}", "spec.sidecar.volume.name"),
            (r#"env: [{name: OTEL_A, value: "\0"}]"#, "env[OTEL_A].value"),
        ] {
            let errors = errors_of(sidecar);
            assert!(errors.contains(expected) && !errors.contains(';'), "{sidecar}: {errors}");
        }
    }

    #[test]
    fn values_that_kubernetes_accepts_stay_valid() {
        for sidecar in [
            "image: '', resources: {}, volume: {name: raft-log}",
            "image: 'Registry.example:5000/a_b/sidecar:V1@sha256:0f'",
            "image: '[fd00::1]:5000/sidecar'",
            "image: 'sidecar:RC1'",
            "resources: {requests: {cpu: 700m, memory: 1024Mi}, limits: {cpu: '0.7', memory: ' 1Gi '}}",
            "resources: {requests: {memory: Mi}, limits: {memory: '0', ephemeral-storage: '2e9'}}",
            "resources: {limits: {cpu: '1', hugepages-2Mi: 4Mi, a.example/b: '1'}}",
        ] {
            assert_eq!(errors_of(sidecar), "", "{sidecar}");
        }
    }
}
