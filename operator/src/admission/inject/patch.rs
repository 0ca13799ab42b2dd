//! Builds the JSON patch for a pod. It edits individual fields, so fields unknown to this build are
//! preserved.

use std::collections::BTreeMap;

use decree_crds::engine::deterministic::Deterministic;
use decree_crds::labels;
use decree_wire::hook::Runtime;
use decree_wire::pod::{CONTAINER, env, port};
use json_patch::jsonptr::PointerBuf;
use json_patch::{AddOperation, Patch, PatchOperation, RemoveOperation};
use k8s_openapi::api::core::v1::{Container, Pod, PodReadinessGate};
use kube::ResourceExt;
use serde::Serialize;
use serde_json::{Value, json};

use super::container::{container, may_forbid_seccomp, restore_container, revision, sidecar_index};
use super::injection::Injection;
use super::liveness::LivenessMode;
use super::metadata::Status;
use super::sidecar::USER;
use super::{hook, metadata, ports, pre_stop, service_account, volumes};

/// The patch that applies `injection` to `pod`.
pub fn patch(pod: &Pod, injection: &Injection) -> Patch {
    let spec = pod.spec.as_ref();
    let mut edit = Edit::default();

    edit.insert_all(["metadata", "labels"], pod.metadata.labels.is_some(), metadata::labels(pod, injection));
    if pod.labels().contains_key(labels::UNINJECTED) {
        // The template was copied from an uninjected pod. Remove the label so that the disruption budget
        // covers this one.
        let path = PointerBuf::from_tokens(["metadata", "labels", labels::UNINJECTED]);
        edit.0.push(PatchOperation::Remove(RemoveOperation { path }));
    }
    let annotations = metadata::annotations(pod, injection);
    edit.insert_all(["metadata", "annotations"], pod.metadata.annotations.is_some(), annotations);

    let has_volumes = spec.is_some_and(|spec| spec.volumes.is_some());
    let state_volume = injection.sidecar.volume.as_deref();
    let volumes = volumes::of_pod(&injection.engine, injection.member, state_volume);
    edit.append(&["spec", "volumes"], has_volumes, volumes);
    if state_volume.is_some() {
        edit.set_fs_group(pod);
    }
    if injection.member {
        let has_gates = spec.is_some_and(|spec| spec.readiness_gates.is_some());
        let gate = PodReadinessGate { condition_type: labels::MEMBER_GATE.to_owned() };
        edit.append(&["spec", "readinessGates"], has_gates, vec![gate]);
    }

    let mut sidecar = container(injection);
    sidecar.env.get_or_insert_default().extend(revision(pod, injection));
    let mut injected: Vec<_> = std::iter::once(sidecar).chain(restore_container(injection)).collect();
    if may_forbid_seccomp(pod, injection) {
        for context in injected.iter_mut().filter_map(|container| container.security_context.as_mut()) {
            context.seccomp_profile = None;
        }
    }
    if spec.is_some_and(|spec| spec.init_containers.is_some()) {
        for (index, container) in (sidecar_index(pod)..).zip(injected) {
            edit.add(&["spec", "initContainers", &index.to_string()], container);
        }
    } else {
        edit.add(&["spec", "initContainers"], injected);
    }

    let containers = spec.map(|spec| spec.containers.as_slice()).unwrap_or_default();
    let application = containers.iter().enumerate().find(|(_, c)| c.name == injection.application);
    if let Some((index, application)) = application {
        edit.application(&["spec", "containers", &index.to_string()], application, injection);
    }
    Patch(edit.0)
}

/// The patch, to follow [`patch`], that makes the sidecar write the hook and the application load it.
/// `addresses` are those of the class's Service.
pub(super) fn load_hook(
    pod: &Pod,
    injection: &Injection,
    settings: &Deterministic,
    addresses: Option<&str>,
) -> Patch {
    let mut edit = Edit::default();
    let runtime = json!({"name": env::DETERMINISTIC, "value": Runtime::from(settings.runtime).to_string()});
    edit.add(&["spec", "initContainers", &sidecar_index(pod).to_string(), "env", "-"], runtime);
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers).enumerate();
    for (index, application) in containers.filter(|(_, container)| container.name == injection.application) {
        let mut variables = hook::environment(application, settings);
        if let Some(addresses) = addresses {
            hook::add_class_addresses(&mut variables, addresses);
        }
        if let Some(sources) =
            hook::sources(application, &variables, settings.runtime.into(), &injection.engine)
        {
            edit.add(&["spec", "containers", &index.to_string(), "envFrom"], sources);
        }
        edit.add(&["spec", "containers", &index.to_string(), "env"], variables);
    }
    Patch(edit.0)
}

/// The patch, to follow [`patch`], that gives only the sidecar credentials for the API server.
pub(super) fn mount_service_account(pod: &Pod) -> Patch {
    let mut edit = Edit::default();
    let sidecar = sidecar_index(pod).to_string();
    edit.add(&["spec", "volumes", "-"], service_account::volume());
    edit.add(&["spec", "initContainers", &sidecar, "volumeMounts", "-"], service_account::mount());
    edit.add(&["spec", "initContainers", &sidecar, "env", "-"], service_account::variable());
    Patch(edit.0)
}

/// The patch, to follow [`patch`], that makes the application wait for the sidecar's drain, unless it has its own
/// `preStop` hook.
pub(super) fn await_drain(pod: &Pod, injection: &Injection) -> Patch {
    let mut edit = Edit::default();
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers).enumerate();
    for (index, application) in containers.filter(|(_, container)| container.name == injection.application) {
        let index = index.to_string();
        let hook = pre_stop::drain_hook();
        match &application.lifecycle {
            Some(lifecycle) if pre_stop::awaits_drain(lifecycle) => {}
            Some(lifecycle) if lifecycle.pre_stop.is_some() => continue,
            Some(_) => edit.add(&["spec", "containers", &index, "lifecycle", "preStop"], hook),
            None => edit.add(&["spec", "containers", &index, "lifecycle"], json!({"preStop": hook})),
        }
        edit.add(&["metadata", "annotations", pre_stop::AWAITS_DRAIN], "true");
    }
    Patch(edit.0)
}

/// The patch that updates an injected pod's status annotation and the sidecar's restart mode to match
/// `status`.
pub(crate) fn amend(pod: &Pod, status: &Status) -> Patch {
    let mut edit = Edit::default();
    edit.add(&["metadata", "annotations", labels::STATUS], status.text());
    let init = pod.spec.as_ref().and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    let sidecar = init.iter().position(|container| container.name == CONTAINER);
    let variables = |index: usize| init[index].env.iter().flatten();
    let found =
        sidecar.and_then(|index| Some((index, variables(index).position(|v| v.name == env::RESTART)?)));
    if let Some((index, variable)) = found {
        let at = ["spec", "initContainers", &index.to_string(), "env", &variable.to_string(), "value"];
        edit.add(&at, status.restart.as_str());
    }
    Patch(edit.0)
}

#[derive(Default)]
struct Edit(Vec<PatchOperation>);

impl Edit {
    fn application(&mut self, at: &[&str], application: &Container, injection: &Injection) {
        let mounts = [at, &["volumeMounts"]].concat();
        self.append(&mounts, application.volume_mounts.is_some(), vec![volumes::of_application()]);
        if let Some(port) = injection.replicated {
            for (index, _) in ports::redirected(application, port) {
                let index = index.to_string();
                self.add(&[at, &["ports", &index, "containerPort"]].concat(), port::REPLICATE);
            }
            for reference in ports::references(application, port) {
                self.add(&[at, &reference].concat(), port);
            }
        }
        // Must come last, because it replaces the whole probe, including any port rewritten above.
        if let LivenessMode::Sidecar { probe, .. } = &injection.guard {
            self.add(&[at, &["livenessProbe"]].concat(), probe);
        }
    }

    /// Sets `fsGroup` unless it is already set, so that the sidecar can write to a new, root-owned volume. A
    /// cluster that assigns user IDs has set it by now.
    ///
    /// By default, the kubelet then visits every file of the pod's volumes at each start. `OnRootMismatch` limits that
    /// to the first.
    fn set_fs_group(&mut self, pod: &Pod) {
        let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
        match context {
            Some(context) if context.fs_group.is_some() => return,
            Some(_) => self.add(&["spec", "securityContext", "fsGroup"], USER),
            None => self.add(&["spec", "securityContext"], json!({"fsGroup": USER})),
        }
        if context.is_none_or(|context| context.fs_group_change_policy.is_none()) {
            self.add(&["spec", "securityContext", "fsGroupChangePolicy"], "OnRootMismatch");
        }
    }

    /// Adds a value, replacing an existing field.
    fn add(&mut self, path: &[&str], value: impl Serialize) {
        let path = PointerBuf::from_tokens(path.iter().copied());
        self.0.push(PatchOperation::Add(AddOperation { path, value: json!(value) }));
    }

    /// Appends to a list, creating the list if needed.
    fn append(&mut self, list: &[&str], exists: bool, values: Vec<impl Serialize>) {
        if !exists {
            return self.add(list, values);
        }
        for value in values {
            self.add(&[list, &["-"]].concat(), value);
        }
    }

    /// Inserts into a map, creating the map if needed.
    fn insert_all<const N: usize>(&mut self, map: [&str; N], exists: bool, set: BTreeMap<String, String>) {
        if !exists && !set.is_empty() {
            return self.add(&map, set);
        }
        for (key, value) in set {
            self.add(&[map.as_slice(), &[&key]].concat(), Value::String(value));
        }
    }
}
