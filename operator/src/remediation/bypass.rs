//! Detects Services that miss the sidecar: they route to the application's port and bypass the log, or to a port name
//! that the pods lack.

use std::sync::Arc;

use decree_crds::labels::SCRAPED_PORT;
use decree_wire::document::Mode;
use decree_wire::pod::port::REPLICATE_NAME;
use k8s_openapi::api::core::v1::{Container, Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;

use super::protection;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::{Class, Engine};

/// Returns a warning if any Service in the namespace bypasses the log. The ports of the `isolated` classes are closed.
pub(crate) fn bypassed(
    engine: &Engine,
    all_pods: &[Arc<Pod>],
    services: &[Arc<Service>],
    isolated: &[String],
) -> Option<Alert> {
    let mut bypassing = Vec::new();
    let mut is_cut_off = true;
    for class in engine.classes.iter().filter(|class| matches!(class.mode, Mode::Replicate { .. })) {
        let found = bypassing_services(engine, class, all_pods, services);
        is_cut_off &= found.is_empty() || isolated.contains(&class.name);
        bypassing.extend(found);
    }
    if bypassing.is_empty() {
        return None;
    }
    let bypassing = bypassing.join(", ");
    let effect = if is_cut_off {
        format!(
            "Decree's NetworkPolicy blocks {bypassing}, because a write sent this way would change only one pod"
        )
    } else {
        format!(
            "Traffic can bypass the log through {bypassing}. Writes sent this way change only one pod, while read-only \
             use is harmless"
        )
    };
    let advice = managed_service_advice(engine);
    let message = format!("{effect}. Set targetPort to the port's name in the pod template, or {advice}.");
    Some(Alert { reason: "Bypassed", message })
}

/// Returns a warning if a pod or a Service points Prometheus at the closed port of an `isolated` class.
pub(crate) fn blocked_scrapes(
    engine: &Engine,
    all_pods: &[Arc<Pod>],
    services: &[Arc<Service>],
    isolated: &[String],
) -> Option<Alert> {
    engine.classes.iter().filter(|class| isolated.contains(&class.name)).find_map(|class| {
        let agents = agents_of(engine, class, all_pods);
        let port = class.port.to_string();
        let is_blocked = |meta: &ObjectMeta| {
            meta.annotations.as_ref().and_then(|all| all.get(SCRAPED_PORT)) == Some(&port)
        };
        let pod = agents.iter().find(|pod| is_blocked(&pod.metadata));
        let service = services
            .iter()
            .find(|service| is_blocked(&service.metadata) && agents.iter().any(|pod| selects(service, pod)));
        let object = pod.map(|pod| format!("Pod {}", pod.name_any()));
        let object = object.or_else(|| Some(format!("Service {}", service?.name_any())))?;
        let advice = match class.mode {
            Mode::Replicate { .. } => "Set it to 7072, where the sidecar passes reads to the application.",
            Mode::Apply { .. } => "Serve the metrics on another port.",
        };
        let message =
            format!("{object} has {SCRAPED_PORT}: {port}, but that port is closed to other pods. {advice}");
        Some(Alert { reason: "ScrapeBlocked", message })
    })
}

fn agents_of<'a>(engine: &Engine, class: &Class, all_pods: &'a [Arc<Pod>]) -> Vec<&'a Pod> {
    let pods = all_pods.iter().map(AsRef::as_ref);
    pods.filter(|pod| !pods::is_terminal(pod) && pods::class(pod, engine) == Some(class)).collect()
}

/// Returns a warning if a Service targets the proxy's port by a name that some of its pods lack. Injection omits
/// that name from a pod without a controller while nothing in the namespace uses it.
pub(crate) fn unresolved_port_name(all_pods: &[Arc<Pod>], services: &[Arc<Service>]) -> Option<Alert> {
    let name = IntOrString::String(REPLICATE_NAME.into());
    let targets_name = |service: &Service| {
        let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        ports.any(|port| port.target_port.as_ref() == Some(&name))
    };
    let lacks_name = |sidecar: &Container| {
        sidecar.ports.iter().flatten().all(|port| port.name.as_deref() != Some(REPLICATE_NAME))
    };
    let unreachable = all_pods.iter().filter(|pod| {
        pods::sidecar(pod).is_some_and(lacks_name)
            && services.iter().any(|service| targets_name(service) && selects(service, pod))
    });
    let names: Vec<&str> = unreachable.filter_map(|pod| pod.metadata.name.as_deref()).collect();
    (!names.is_empty()).then(|| Alert {
        reason: "PodsOutdated",
        message: format!(
            "Some pods predate a Service that targets the port name {REPLICATE_NAME}, and do not declare it: {}. \
             Restart these pods, or set the Service's targetPort to 7072.",
            pods::format_names(names)
        ),
    })
}

fn managed_service_advice(engine: &Engine) -> String {
    let managed: Vec<&str> =
        engine.classes.iter().filter_map(|class| Some(class.service.as_ref()?.name.as_str())).collect();
    match managed.as_slice() {
        [] => "set replicate.service and use the Service that Decree creates".to_owned(),
        managed => format!("use Service {}", pods::format_names(managed.iter().copied())),
    }
}

fn bypassing_services(
    engine: &Engine,
    class: &Class,
    all_pods: &[Arc<Pod>],
    services: &[Arc<Service>],
) -> Vec<String> {
    let agents = agents_of(engine, class, all_pods);
    let foreign = services.iter().filter(|service| protection::engine_of(&service.metadata).is_none());
    foreign
        .filter_map(|service| {
            let selected: Vec<&Pod> = agents.iter().copied().filter(|pod| selects(service, pod)).collect();
            let ports = service.spec.as_ref()?.ports.as_deref().unwrap_or_default();
            let port = ports.iter().find(|port| targets_port(port, class.port, &selected))?;
            let name = service.name_any();
            let app = class.port;
            let class = &class.name;
            Some(format!(
                "Service {name} (port {} targets application port {app} of class {class})",
                port.port
            ))
        })
        .collect()
}

/// Whether the Service selects this pod. A Service without a selector has externally managed endpoints and
/// never matches.
pub fn selects(service: &Service, pod: &Pod) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !selector.is_empty() && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
    })
}

fn targets_port(port: &ServicePort, application: u16, selected: &[&Pod]) -> bool {
    let application = i32::from(application);
    let tcp = port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
    let targets_application = match &port.target_port {
        Some(IntOrString::Int(number)) if *number != 0 => *number == application && !selected.is_empty(),
        Some(IntOrString::String(name)) => selected.iter().any(|pod| number(pod, name) == Some(application)),
        Some(IntOrString::Int(_)) | None => port.port == application && !selected.is_empty(),
    };
    tcp && targets_application
}

/// Resolves a named port. Like Kubernetes, this checks regular containers before init containers.
fn number(pod: &Pod, name: &str) -> Option<i32> {
    let spec = pod.spec.as_ref()?;
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut ports = containers.flat_map(|container: &Container| container.ports.iter().flatten());
    ports.find(|port| port.name.as_deref() == Some(name)).map(|port| port.container_port)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::pods::example;
    use crate::model::spec::example as engine;

    fn service(port: Value) -> Arc<Service> {
        let service = json!({
            "metadata": {"name": "mine", "namespace": "shop"}, "spec": {"selector": {"app": "opa"}, "ports": [port]},
        });
        Arc::new(serde_json::from_value(service).unwrap())
    }

    fn is_bypassed(pod: Pod, service: Arc<Service>) -> bool {
        bypassed(&engine(), &[Arc::new(pod)], &[service], &[]).is_some()
    }

    #[test]
    fn a_service_bypasses_the_log_by_port_number_but_not_by_redirected_port_name() {
        let pod = || example("a", true);
        assert!(is_bypassed(pod(), service(json!({"port": 80, "targetPort": 8181}))));
        assert!(is_bypassed(pod(), service(json!({"port": 8181}))), "without targetPort it is the port");
        assert!(!is_bypassed(pod(), service(json!({"port": 8181, "targetPort": 7072}))));
        assert!(!is_bypassed(pod(), service(json!({"port": 80, "targetPort": "http"}))));
        assert!(!is_bypassed(pod(), service(json!({"port": 8181, "protocol": "UDP"}))));
        let mut unmoved = pod();
        unmoved.spec.as_mut().unwrap().containers[0].ports.as_mut().unwrap()[0].container_port = 8181;
        assert!(is_bypassed(unmoved, service(json!({"port": 80, "targetPort": "http"}))));
    }

    #[test]
    fn a_service_or_a_scrape_is_reported_as_blocked_only_while_the_port_is_closed() {
        let isolated = ["opa".to_owned()];
        let mut pod = example("a", true);
        let mut scraped = service(json!({"port": 8181})).as_ref().clone();
        scraped.annotations_mut().insert(SCRAPED_PORT.into(), "8181".into());
        let services = [Arc::new(scraped)];
        let scrape = |pod: &Pod, services: &[Arc<Service>], isolated: &[String]| {
            blocked_scrapes(&engine(), &[Arc::new(pod.clone())], services, isolated)
                .map(|alert| alert.message)
        };
        let message = bypassed(&engine(), &[Arc::new(pod.clone())], &services, &isolated).unwrap().message;
        assert!(message.starts_with("Decree's NetworkPolicy blocks Service mine"), "{message}");
        assert!(scrape(&pod, &services, &isolated).unwrap().starts_with("Service mine has"));
        assert_eq!(scrape(&pod, &services, &[]), None);

        pod.annotations_mut().insert(SCRAPED_PORT.into(), "8181".into());
        assert!(scrape(&pod, &[], &isolated).unwrap().starts_with("Pod a has"));
        pod.annotations_mut().insert(SCRAPED_PORT.into(), "7072".into());
        assert_eq!(scrape(&pod, &[], &isolated), None);
    }

    #[test]
    fn the_bypass_warning_names_the_service_and_the_remedy() {
        let pods = [Arc::new(example("a", true))];
        let user_service = service(json!({"port": 8181}));
        let message = bypassed(&engine(), &pods, std::slice::from_ref(&user_service), &[]).unwrap().message;
        for part in ["Service mine", "8181", "targetPort", "use Service policy", "read-only use"] {
            assert!(message.contains(part), "{part} in {message}");
        }
        assert!(
            bypassed(&engine(), &[], std::slice::from_ref(&user_service), &[]).is_none(),
            "it selects no agent"
        );
        let mut managed = user_service.as_ref().clone();
        managed.labels_mut().insert("app.kubernetes.io/managed-by".into(), "decree".into());
        managed.labels_mut().insert("decree.dev/engine".into(), "policy".into());
        assert!(bypassed(&engine(), &pods, &[Arc::new(managed)], &[]).is_none());
        let mut apply_mode = engine();
        apply_mode.classes[0].mode = Mode::Apply { path: "/".into() };
        assert!(
            bypassed(&apply_mode, &pods, &[user_service], &[]).is_none(),
            "in apply mode, clients call the application directly"
        );
    }
}
