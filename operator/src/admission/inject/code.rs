//! Chooses the parts of a pod that count as its application's [code](decree_wire::code).
//!
//! Only what the pod's creator wrote counts. The API server records that in `managedFields` before it calls any webhook,
//! so the containers, variables, volumes and annotations of other injectors are missing there.
//!
//! The log stores the result. Every value is therefore taken from a named field, which no upgrade of Kubernetes changes.

use std::collections::BTreeMap;

use decree_crds::labels;
use decree_wire::code::Code;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, Volume};
use kube::ResourceExt;
use serde_json::{Value, json};

/// Annotations in these domains and their subdomains restart a pod, or configure the platform around the application.
const PLATFORM_DOMAINS: [&str; 6] =
    ["kubernetes.io", "decree.dev", "istio.io", "linkerd.io", "prometheus.io", "cattle.io"];

/// The code of a pod that has no sidecar yet. `application` names the application's container.
pub(super) fn of(pod: &Pod, application: &str) -> Code {
    let mut parts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut add = |part: String, values: Vec<String>| parts.entry(part).or_default().extend(values);
    for (key, value) in pod.annotations() {
        if !is_for_platform(key) && is_written(pod, &["f:metadata", "f:annotations", &format!("f:{key}")]) {
            add(format!("annotation {key}"), vec![value.clone()]);
        }
    }
    for (list, container) in containers(pod) {
        let key = list_key(&container.name);
        if !is_written(pod, &["f:spec", list, &key]) {
            continue;
        }
        for (kind, values) in program(container).into_iter().filter(|(_, values)| !values.is_empty()) {
            let is_application = container.name == application;
            add(
                if is_application { kind.to_owned() } else { format!("container {}", container.name) },
                values,
            );
        }
        for variable in container.env.iter().flatten() {
            if is_written(pod, &["f:spec", list, &key, "f:env", &list_key(&variable.name)]) {
                let values = [vec![container.name.clone()], value(variable)].concat();
                add(format!("variable {}", variable.name), values);
            }
        }
    }
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let sources = configuration(volume);
        if !sources.is_empty() && is_written(pod, &["f:spec", "f:volumes", &list_key(&volume.name)]) {
            add(format!("volume {}", volume.name), sources);
        }
    }
    Code::new(&parts, template_hash(pod).cloned())
}

/// The hash of the pod's template that a Deployment or a StatefulSet adds.
fn template_hash(pod: &Pod) -> Option<&String> {
    [labels::POD_TEMPLATE_HASH, labels::CONTROLLER_REVISION_HASH]
        .into_iter()
        .find_map(|label| pod.labels().get(label))
}

fn is_for_platform(annotation: &str) -> bool {
    let Some((domain, _)) = annotation.split_once('/') else { return false };
    let mut prefixes = PLATFORM_DOMAINS.iter().filter_map(|platform| domain.strip_suffix(platform));
    prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

/// Whether the pod's creator wrote the field at `path`. Without `managedFields`, as in a manifest, it wrote all.
fn is_written(pod: &Pod, path: &[&str]) -> bool {
    let has_path = |fields: &Value| path.iter().try_fold(fields, |fields, key| fields.get(*key)).is_some();
    let managers = pod.managed_fields();
    managers.is_empty()
        || managers.iter().flat_map(|entry| &entry.fields_v1).any(|fields| has_path(&fields.0))
}

/// How `managedFields` refers to the item of a list.
fn list_key(name: &str) -> String {
    format!("k:{}", json!({"name": name}))
}

/// Each container, with the key of its list in `managedFields`.
fn containers(pod: &Pod) -> impl Iterator<Item = (&'static str, &Container)> {
    pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten().map(|container| ("f:initContainers", container));
        init.chain(spec.containers.iter().map(|container| ("f:containers", container)))
    })
}

fn program(container: &Container) -> [(&'static str, Vec<String>); 5] {
    let sources = container.env_from.iter().flatten().flat_map(|source| {
        let config_map = source.config_map_ref.iter().map(|map| format!("configMap {}", map.name));
        let secret = source.secret_ref.iter().map(|secret| format!("secret {}", secret.name));
        config_map.chain(secret).chain(source.prefix.clone())
    });
    [
        ("image", Vec::from_iter(container.image.clone())),
        ("command", container.command.clone().unwrap_or_default()),
        ("args", container.args.clone().unwrap_or_default()),
        ("workingDir", Vec::from_iter(container.working_dir.clone())),
        ("envFrom", sources.collect()),
    ]
}

/// A variable's value, or where it comes from.
fn value(variable: &EnvVar) -> Vec<String> {
    let mut values = vec![variable.value.clone().unwrap_or_default()];
    if let Some(source) = &variable.value_from {
        values.extend(
            source.config_map_key_ref.iter().map(|map| format!("configMap {} {}", map.name, map.key)),
        );
        values.extend(
            source.secret_key_ref.iter().map(|secret| format!("secret {} {}", secret.name, secret.key)),
        );
        values.extend(source.field_ref.iter().map(|field| field.field_path.clone()));
        values.extend(source.resource_field_ref.iter().map(|field| field.resource.clone()));
    }
    values
}

/// The names of the ConfigMaps, Secrets and images that fill a volume.
fn configuration(volume: &Volume) -> Vec<String> {
    let projected = || volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let projected_maps = projected().flat_map(|source| &source.config_map).map(|map| &map.name);
    let config_maps = volume.config_map.iter().map(|map| &map.name).chain(projected_maps);
    let projected_secrets = projected().flat_map(|source| &source.secret).map(|secret| &secret.name);
    let secrets = volume.secret.iter().flat_map(|secret| &secret.secret_name).chain(projected_secrets);
    let images = volume.image.iter().flat_map(|image| &image.reference);
    let mut names: Vec<String> = config_maps.map(|name| format!("configMap {name}")).collect();
    names.extend(secrets.map(|name| format!("secret {name}")));
    names.extend(images.map(|name| format!("image {name}")));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template() -> Value {
        json!({
            "metadata": {"annotations": {"checksum/config": "1"}},
            "spec": {
                "initContainers": [{"name": "migrate", "image": "migrate:1"}],
                "containers": [{
                    "name": "app", "image": "app:1", "command": ["app"], "args": ["--limit", "5"],
                    "env": [
                        {"name": "FEE", "value": "10"},
                        {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "key-1", "key": "key"}}},
                    ],
                    "envFrom": [{"configMapRef": {"name": "settings-1"}}],
                }],
                "volumes": [{"name": "rules", "configMap": {"name": "rules-1"}}, {"name": "data", "emptyDir": {}}],
            },
        })
    }

    fn code(pod: Value) -> Code {
        of(&serde_json::from_value(pod).unwrap(), "app")
    }

    /// The parts that change if `value` is added at `path`.
    fn changes(mut pod: Value, path: &str, value: &Value) -> String {
        let before = code(pod.clone());
        let patch: json_patch::Patch =
            serde_json::from_value(json!([{"op": "add", "path": path, "value": value}])).unwrap();
        json_patch::patch(&mut pod, &patch).unwrap();
        Vec::from_iter(before.differences(&code(pod), &[])).join(", ")
    }

    #[test]
    fn the_hash_of_a_template_never_changes() {
        assert_eq!(code(template()).name(), "f6f36680449b");
    }

    #[test]
    fn programs_and_the_names_of_their_configuration_are_code() {
        for (path, part) in [
            ("/spec/containers/0/image", "image"),
            ("/spec/containers/0/command/-", "command"),
            ("/spec/containers/0/args/-", "args"),
            ("/spec/containers/0/env/0/value", "variable FEE"),
            ("/spec/containers/0/env/1/valueFrom/secretKeyRef/name", "variable KEY"),
            ("/spec/containers/0/envFrom/0/configMapRef/name", "envFrom"),
            ("/spec/initContainers/0/image", "container migrate"),
            ("/spec/volumes/0/configMap/name", "volume rules"),
            ("/metadata/annotations/checksum~1config", "annotation checksum/config"),
            ("/metadata/annotations/notkubernetes.io~1a", "annotation notkubernetes.io/a"),
        ] {
            assert_eq!(changes(template(), path, &json!("2")), part);
        }
    }

    #[test]
    fn restarts_resources_and_storage_are_not() {
        for (path, value) in [
            ("/metadata/annotations/kubectl.kubernetes.io~1restartedAt", json!("now")),
            ("/metadata/annotations/decree.dev~1revision", json!("v2")),
            ("/metadata/labels", json!({"version": "2"})),
            ("/spec/containers/0/resources", json!({"limits": {"memory": "1Gi"}})),
            ("/spec/volumes/-", json!({"name": "own", "persistentVolumeClaim": {"claimName": "own-0"}})),
            ("/spec/nodeSelector", json!({"zone": "a"})),
        ] {
            assert_eq!(changes(template(), path, &value), "", "{path}");
        }
    }

    #[test]
    fn the_additions_of_other_injectors_are_not() {
        let mut pod = template();
        let variables = json!({list_key("FEE"): {}, list_key("KEY"): {}});
        pod["metadata"]["managedFields"] = json!([{"manager": "kube-controller-manager", "fieldsV1": {
            "f:metadata": {"f:annotations": {"f:checksum/config": {}}},
            "f:spec": {
                "f:initContainers": {r#"k:{"name":"migrate"}"#: {}},
                "f:containers": {r#"k:{"name":"app"}"#: {"f:env": variables}},
                "f:volumes": {r#"k:{"name":"rules"}"#: {}},
            },
        }}]);
        assert_eq!(code(pod.clone()), code(template()));
        for (path, value) in [
            ("/metadata/annotations/agent.example~1status", json!("injected")),
            ("/spec/containers/-", json!({"name": "agent", "image": "agent:2"})),
            ("/spec/containers/0/env/-", json!({"name": "TRACE_ID", "value": "7"})),
            ("/spec/volumes/-", json!({"name": "kube-api-access-x", "configMap": {"name": "ca"}})),
        ] {
            assert_eq!(changes(pod.clone(), path, &value), "", "{path}");
        }
    }
}
