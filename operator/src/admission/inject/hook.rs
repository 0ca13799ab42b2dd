//! The environment that makes the application load the hook of `app.deterministic`.

use decree_crds::engine::agents::Service;
use decree_crds::engine::deterministic::Deterministic;
use decree_wire::hook::{ADDRESSES_VARIABLE, DIRECTORY, Runtime};
use decree_wire::pod::path;
use k8s_openapi::api::core::v1::{Container, EnvFromSource, EnvVar, SecretEnvSource};

use crate::model::env_defaults::EnvDefaults;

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
                Runtime::Java => (&hook.java_tool_options, " "),
                _ => (&hook.node_options, " "),
            };
            let from_image =
                from_image.iter().filter(|value| !value.is_empty()).map(|value| value.replace('$', "$$"));
            // If no source defines the variable, Python ignores the reference. For the others, see `sources`.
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

/// The addresses by which a pod in `namespace` reaches `service`, for [`ADDRESSES_VARIABLE`].
pub(super) fn service_addresses(Service { name, port }: &Service, namespace: &str) -> String {
    // The kubelet expands this to the cluster IP, if the Service is older than the container.
    let cluster_ip = format!("$({}_SERVICE_HOST)", name.to_ascii_uppercase().replace('-', "_"));
    let qualified = ["", ".svc", ".svc.cluster.local"].map(|suffix| format!("{name}.{namespace}{suffix}"));
    let hosts = std::iter::once(name).chain(&qualified).chain([&cluster_ip]);
    hosts.map(|host| format!("{host}:{port}")).collect::<Vec<_>>().join(",")
}

/// Adds `addresses` to the application's own value of [`ADDRESSES_VARIABLE`].
pub(super) fn add_class_addresses(variables: &mut Vec<EnvVar>, addresses: &str) {
    let own = match variables.iter_mut().rfind(|variable| variable.name == ADDRESSES_VARIABLE) {
        Some(variable) => {
            variable.name = format!("DECREE_ORIGINAL_{ADDRESSES_VARIABLE}");
            variable.name.clone()
        }
        // It may come from `envFrom`. Otherwise the reference stays as it is, and matches no address.
        None => ADDRESSES_VARIABLE.to_owned(),
    };
    variables.push(literal(ADDRESSES_VARIABLE, format!("{addresses},$({own})")));
}

/// The application's `envFrom` after the [defaults](EnvDefaults), if the injected `variables` need them.
pub(super) fn sources(
    application: &Container,
    variables: &[EnvVar],
    runtime: Runtime,
    engine: &str,
) -> Option<Vec<EnvFromSource>> {
    let defaults = EnvDefaults::of(runtime)?;
    let options = variables.iter().rfind(|variable| variable.name == runtime.variable())?.value.as_ref()?;
    defaults.variables.iter().any(|name| options.contains(&format!("$({name})"))).then(|| {
        let secret = SecretEnvSource { name: defaults.secret_name(engine), optional: Some(true) };
        let first = EnvFromSource { secret_ref: Some(secret), ..EnvFromSource::default() };
        std::iter::once(first).chain(application.env_from.iter().flatten().cloned()).collect()
    })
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
    fn the_names_of_the_service_join_the_applications_own_addresses() {
        assert_eq!(
            service_addresses(&Service { name: "my-shop".into(), port: 80 }, "prod"),
            "my-shop:80,my-shop.prod:80,my-shop.prod.svc:80,my-shop.prod.svc.cluster.local:80,$(MY_SHOP_SERVICE_HOST):80"
        );
        let mut variables = vec![literal(ADDRESSES_VARIABLE, "other:80".into())];
        add_class_addresses(&mut variables, "shop:80");
        let original = "DECREE_ORIGINAL_DECREE_CLASS_ADDRESSES";
        assert_eq!(
            variables,
            [
                literal(original, "other:80".into()),
                literal(ADDRESSES_VARIABLE, format!("shop:80,$({original})"))
            ]
        );
    }

    #[test]
    fn a_reference_in_node_options_has_a_default_that_other_sources_override() {
        let secrets = |container: &str| -> Vec<String> {
            let container: Container = serde_yaml::from_str(&format!("{{name: app, {container}}}")).unwrap();
            let variables = environment(&container, &serde_yaml::from_str("runtime: Node").unwrap());
            let found = sources(&container, &variables, Runtime::Node, "shop").unwrap_or_default();
            found.into_iter().map(|source| source.secret_ref.unwrap().name).collect()
        };
        assert_eq!(secrets("envFrom: [{secretRef: {name: a}}]"), ["decree-shop.env", "a"]);
        let optional =
            "env: [{name: NODE_OPTIONS, valueFrom: {secretKeyRef: {name: a, key: b, optional: true}}}]";
        assert_eq!(secrets(optional), ["decree-shop.env"]);
        assert!(secrets("env: [{name: NODE_OPTIONS, value: --no-warnings}]").is_empty());
    }

    #[test]
    fn the_java_agent_precedes_the_options_of_the_image_and_of_other_sources() {
        let hook = "{runtime: Java, javaToolOptions: -Xmx1g, nodeOptions: --unused}";
        let container = "envFrom: [{secretRef: {name: a}}]";
        assert_eq!(
            injected(hook, container),
            [
                "JAVA_TOOL_OPTIONS=-javaagent:/run/decree/hook/java/decree-hook.jar -Xmx1g $(JAVA_TOOL_OPTIONS)"
            ]
        );
        let container: Container = serde_yaml::from_str(&format!("{{name: app, {container}}}")).unwrap();
        let variables = environment(&container, &serde_yaml::from_str(hook).unwrap());
        let found = sources(&container, &variables, Runtime::Java, "shop").unwrap();
        let names: Vec<_> = found.into_iter().map(|source| source.secret_ref.unwrap().name).collect();
        assert_eq!(names, ["decree-shop.java-env", "a"]);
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
