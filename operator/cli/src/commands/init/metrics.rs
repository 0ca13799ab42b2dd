//! Points Prometheus at the sidecar, because `isolate` closes the application's own port to it.

use decree_crds::labels::SCRAPED_PORT;
use decree_wire::pod::port::REPLICATE;
use serde_json::{Value, json};

use super::input::Input;
use crate::manifest::Object;
use crate::manifest::workload::{is_service_of, items_mut, pod_annotations, pod_labels, selects, text};

/// A port's name needs no change, because injection moves it to the sidecar.
pub(super) fn redirect(input: &mut Input, port: i64, notes: &mut Vec<String>) {
    let pod_labels = pod_labels(&input.workload).clone();
    let services = input.others.iter().filter(|object| is_service_of(object, &pod_labels));
    let service_labels: Vec<Value> =
        services.map(|service| service.value["metadata"]["labels"].clone()).collect();

    let mut changed = Vec::new();
    if redirect_annotation(&mut input.workload, "/spec/template/metadata/annotations", port) {
        changed.push(format!("The pods' annotation {SCRAPED_PORT}"));
    }
    for object in &mut input.others {
        let selector = &object.value["spec"]["selector"];
        let is_changed = match object.kind() {
            "Service" if is_service_of(object, &pod_labels) => {
                redirect_annotation(object, "/metadata/annotations", port)
            }
            "PodMonitor" if selects(selector, &pod_labels) => {
                redirect_monitor(object, "/spec/podMetricsEndpoints", port)
            }
            "ServiceMonitor" if service_labels.iter().any(|labels| selects(selector, labels)) => {
                redirect_monitor(object, "/spec/endpoints", port)
            }
            _ => false,
        };
        if is_changed {
            changed.push(object.label());
        }
    }
    for what in changed {
        notes.push(format!(
            "{what} now has Prometheus scrape port {REPLICATE}, because {port} will be closed."
        ));
    }
    for (key, value) in pod_annotations(&input.workload).as_object().into_iter().flatten() {
        if text(value)
            .split(|character: char| !character.is_ascii_alphanumeric())
            .any(|word| word == port.to_string())
        {
            notes.push(format!(
                "The pods' annotation {key} names port {port}, which will be closed. Use {REPLICATE}."
            ));
        }
    }
}

fn redirect_annotation(object: &mut Object, annotations: &str, port: i64) -> bool {
    match object.value.pointer_mut(annotations).and_then(|annotations| annotations.get_mut(SCRAPED_PORT)) {
        Some(value) if text(value) == port.to_string() => {
            *value = json!(REPLICATE.to_string());
            true
        }
        _ => false,
    }
}

fn redirect_monitor(monitor: &mut Object, endpoints: &str, port: i64) -> bool {
    let mut is_changed = false;
    for endpoint in items_mut(monitor.value.pointer_mut(endpoints)) {
        for field in ["portNumber", "targetPort"] {
            if endpoint[field] == port {
                endpoint[field] = json!(REPLICATE);
                is_changed = true;
            }
        }
    }
    is_changed
}
