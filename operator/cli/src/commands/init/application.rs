//! Finds the application's container, port and health path. An ambiguous container or port is an error.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use decree_wire::pod;
use serde_json::Value;

use super::input::Input;
use super::options::Options;
use crate::manifest::workload::{
    is_service_of, is_tcp, items, pod_annotations, pod_labels, pod_spec, port_number, target_port, text,
};

/// In order of preference. Readiness is last, because it may depend on the state that is still to be delivered.
const PROBES: [&str; 3] = ["livenessProbe", "startupProbe", "readinessProbe"];

pub(super) struct Application {
    pub(super) container: Value,
    pub(super) port: i64,
}

impl Application {
    pub(super) fn find(input: &Input, options: &Options) -> Result<Self> {
        let declared = &input.engine["spec"]["agents"][0]["app"];
        let container = container(input, options.container.as_deref().or(declared["container"].as_str()))?;
        let port = match options.port.map(i64::from).or(declared["port"].as_i64()) {
            Some(port) => port,
            None => port(input, container)?,
        };
        ensure!(
            pod::port::ALL.iter().all(|reserved| i64::from(*reserved) != port),
            "container {} uses the sidecar's port {port}. Change it.",
            text(&container["name"])
        );
        let application = Self { container: container.clone(), port };
        ensure!(
            application.probes().all(|probe| probe["scheme"] != "HTTPS"),
            "port {port} serves HTTPS, but the sidecar needs plain HTTP. Add a listener on localhost, and pass its --port."
        );
        Ok(application)
    }

    /// The path of a probe that the sidecar can repeat.
    pub(super) fn health_path(&self) -> Option<String> {
        let probe = self.probes().find(|probe| items(&probe["httpHeaders"]).is_empty())?;
        Some(format!("/{}", text(&probe["path"]).trim_start_matches('/')))
    }

    fn probes(&self) -> impl Iterator<Item = &Value> {
        let all = PROBES.map(|name| &self.container[name]["httpGet"]);
        all.into_iter().filter(move |probe| port_number(&self.container, &probe["port"]) == Some(self.port))
    }
}

fn container<'a>(input: &'a Input, wanted: Option<&str>) -> Result<&'a Value> {
    let all = items(&pod_spec(&input.workload)["containers"]);
    ensure!(!all.is_empty(), "spec.template.spec.containers is empty");
    let annotations = pod_annotations(&input.workload);
    let wanted = wanted.or(annotations["kubectl.kubernetes.io/default-container"].as_str());
    let found: Vec<_> =
        all.iter().filter(|container| wanted.is_none_or(|name| container["name"] == name)).collect();
    if let [only] = found[..] {
        return Ok(only);
    }
    let names: Vec<_> = all.iter().map(|container| text(&container["name"])).collect();
    bail!("choose the application with --container: {}", names.join(", "))
}

/// The port named `http`, or else the only one that the container and the Services mention, or else that of the probes.
fn port(input: &Input, container: &Value) -> Result<i64> {
    if let Some(port) = port_number(container, &Value::from("http")) {
        return Ok(port);
    }
    let declared =
        items(&container["ports"]).iter().filter(|entry| is_tcp(entry)).map(|entry| &entry["containerPort"]);
    let services = input.others.iter().filter(|object| is_service_of(object, pod_labels(&input.workload)));
    let targets =
        services.flat_map(|service| items(&service.value["spec"]["ports"])).filter(|entry| is_tcp(entry));
    let mut ports: BTreeSet<i64> =
        declared.chain(targets.map(target_port)).filter_map(|port| port_number(container, port)).collect();
    if ports.is_empty() {
        ports.extend(
            PROBES.into_iter().filter_map(|name| port_number(container, &container[name]["httpGet"]["port"])),
        );
    }
    match Vec::from_iter(ports).as_slice() {
        [only] => Ok(*only),
        [] => bail!("the manifests name no port. Pass the application's HTTP port with --port."),
        several => bail!("choose the application's HTTP port with --port: {several:?}"),
    }
}
