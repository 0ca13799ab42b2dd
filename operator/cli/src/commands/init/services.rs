//! Routes the workload's Services through the sidecar.

use decree_crds::labels;
use decree_wire::pod::port::REPLICATE;
use serde_json::json;

use super::application::Application;
use super::input::Input;
use super::names;
use crate::manifest::workload::{
    is_service_of, is_tcp, items, pod_labels, pod_spec, port_number, target_port, text,
};

const PROXY_NOTE: &str = "If the application reads X-Forwarded-For or X-Forwarded-Proto, let it trust one more proxy: the sidecar on 127.0.0.6. \
    Otherwise, behind an ingress, every client has the ingress's address.";

/// Returns the name of a Service that the operator should create, if the manifests have none for clients.
pub(super) fn redirect(
    input: &mut Input,
    application: &Application,
    notes: &mut Vec<String>,
) -> Option<String> {
    let class = &input.engine["spec"]["agents"][0];
    let containers = items(&pod_spec(&input.workload)["containers"]);
    for other in containers.iter().filter(|other| other["name"] != application.container["name"]) {
        notes.push(format!(
            "If container {} sends or forwards writes to port {}, change that to {REPLICATE}. Otherwise they miss the log.",
            text(&other["name"]),
            application.port
        ));
    }
    notes.push(PROXY_NOTE.into());
    let mut has_service = class["replicate"]["service"].is_object();
    let template_labels = pod_labels(&input.workload);
    for service in input.others.iter_mut().filter(|object| is_service_of(object, template_labels)) {
        let name = service.name().to_owned();
        let mut is_redirected = false;
        let spec = &mut service.value["spec"];
        for entry in spec["ports"].as_array_mut().into_iter().flatten() {
            let target = port_number(&application.container, target_port(entry));
            if is_tcp(entry) && [Some(application.port), Some(i64::from(REPLICATE))].contains(&target) {
                entry["targetPort"] = json!(REPLICATE);
                is_redirected = true;
            }
        }
        if !is_redirected {
            continue;
        }
        // The earlier pods have the same other labels, but no sidecar.
        spec["selector"][labels::ENGINE] = json!(input.name);
        if spec["clusterIP"] == "None" {
            notes.push(format!(
                "Service {name} is headless, so its clients must connect to port {REPLICATE}."
            ));
        } else {
            notes.push(format!(
                "Service {name} will select only the engine's pods, and is down until one is ready."
            ));
            has_service = true;
        }
    }
    if has_service {
        return None;
    }
    // A Service with the workload's name may exist in the cluster.
    let name = names::service(&input.name);
    notes.push(format!(
        "Send clients to port 80 of the new Service {name}. To keep an existing Service, add it with -f."
    ));
    Some(name)
}
