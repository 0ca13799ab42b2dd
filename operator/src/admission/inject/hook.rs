//! The environment that makes the application load the hook of `app.deterministic`.

use decree_crds::engine::deterministic::Deterministic;
use decree_wire::hook::{DIRECTORY, Runtime};
use decree_wire::pod::path;
use k8s_openapi::api::core::v1::{Container, EnvVar};

/// The application's `env` with the hook. The existing value of each variable is kept.
pub(super) fn environment(application: &Container, hook: &Deterministic) -> Vec<EnvVar> {
    let runtime = Runtime::from(hook.runtime);
    let name = runtime.variable();
    let with_hook = |existing: &str| runtime.value(&format!("{}/{DIRECTORY}", path::RUN), existing);
    let mut variables = application.env.clone().unwrap_or_default();
    match variables.iter().rposition(|variable| variable.name == name) {
        Some(index) if variables[index].value_from.is_some() => {
            // Only the kubelet knows the value. It expands references to earlier variables.
            let original = format!("DECREE_ORIGINAL_{name}");
            variables.insert(index + 1, literal(name, with_hook(&format!("$({original})"))));
            variables[index].name = original;
        }
        Some(index) => {
            let value = with_hook(variables[index].value.as_deref().unwrap_or_default());
            variables[index].value = Some(value);
        }
        None => {
            let (from_image, separator) = match runtime {
                Runtime::Python => (&hook.python_path, ":"),
                _ => (&hook.node_options, " "),
            };
            let from_image =
                from_image.iter().filter(|value| !value.is_empty()).map(|value| value.replace('$', "$$"));
            // If no source defines the variable, the reference stays as it is, and both runtimes ignore it.
            let from_source = application.env_from.iter().flatten().next().map(|_| format!("$({name})"));
            let existing: Vec<_> = from_image.chain(from_source).collect();
            variables.push(literal(name, with_hook(&existing.join(separator))));
        }
    }
    for (name, value) in runtime.defaults() {
        if !variables.iter().any(|variable| variable.name == *name) {
            variables.push(literal(name, (*value).to_owned()));
        }
    }
    variables
}

fn literal(name: &str, value: String) -> EnvVar {
    EnvVar { name: name.to_owned(), value: Some(value), value_from: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn injected(hook: &str, container: &str) -> Vec<String> {
        let container = serde_yaml::from_str(&format!("{{name: app, {container}}}")).unwrap();
        let show = |variable: EnvVar| format!("{}={}", variable.name, variable.value.unwrap_or("…".into()));
        environment(&container, &serde_yaml::from_str(hook).unwrap()).into_iter().map(show).collect()
    }

    #[test]
    fn the_variables_are_added_to_a_container_without_them() {
        assert_eq!(
            injected("runtime: Python", ""),
            ["PYTHONPATH=/run/decree/hook/python", "PYTHONHASHSEED=0"]
        );
        assert_eq!(
            injected("{runtime: Node, nodeOptions: --title=$(A)}", "env: [{name: A, value: b}]"),
            ["A=b", r#"NODE_OPTIONS=--require "/run/decree/hook/node/register.cjs" --title=$$(A)"#]
        );
    }

    #[test]
    fn values_in_the_pod_are_kept_and_replace_the_images() {
        let container = "env: [{name: PYTHONPATH, value: '$(HOME)/lib'}, {name: PYTHONHASHSEED, value: '7'}]";
        assert_eq!(
            injected("{runtime: Python, pythonPath: /app}", container),
            ["PYTHONPATH=/run/decree/hook/python:$(HOME)/lib", "PYTHONHASHSEED=7"]
        );
    }

    #[test]
    fn a_value_from_a_config_map_is_kept_by_reference() {
        let container =
            "env: [{name: PYTHONPATH, valueFrom: {configMapKeyRef: {name: a, key: b}}}, {name: Z, value: z}]";
        assert_eq!(
            injected("runtime: Python", container)[..3],
            [
                "DECREE_ORIGINAL_PYTHONPATH=…",
                "PYTHONPATH=/run/decree/hook/python:$(DECREE_ORIGINAL_PYTHONPATH)",
                "Z=z"
            ]
        );
        assert_eq!(
            injected("{runtime: Python, pythonPath: /app}", "envFrom: [{configMapRef: {name: a}}]")[0],
            "PYTHONPATH=/run/decree/hook/python:/app:$(PYTHONPATH)"
        );
    }
}
