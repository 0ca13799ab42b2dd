//! Explains from a pod's spec and status why its containers do not run. No I/O.

use decree_operator::model::mesh;
use decree_wire::pod::{CONTAINER, RESTORE_CONTAINER};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt;
use serde_json::Value;

use super::finding::{Finding, details};
use crate::util::output::excerpt;

const ERROR_LENGTH: usize = 500;

/// The cause and the fix, if one of the pod's containers has failed and is not running again.
pub(super) fn crash(pod: &Pod) -> Option<(String, String)> {
    let (container, exit) =
        containers(pod).find_map(|status| Some((status.name.as_str(), failure(status)?)))?;
    let error = if container == CONTAINER { exit.message.as_deref().and_then(fatal_error) } else { None };
    let is_unwritable = error
        .as_ref()
        .is_some_and(|error| error.contains("Permission denied") || error.contains("Read-only file system"));
    let advice = if is_unwritable {
        "Make the volume writable for the sidecar's user or the pod's fsGroup. "
    } else {
        ""
    };
    let why = error.as_deref().or(exit.reason.as_deref()).unwrap_or("Error");
    let namespace = pod.namespace().unwrap_or_default();
    let name = pod.name_any();
    Some((
        format!("container {container} exited with code {}: {}", exit.exit_code, excerpt(why, ERROR_LENGTH)),
        format!("{advice}Read the log with `kubectl -n {namespace} logs {name} -c {container}`."),
    ))
}

/// Only a warning, because the mesh may be configured to let the sidecar's traffic pass.
pub(super) fn blocked_restore(pod: &Pod) -> Option<Finding> {
    let proxy = mesh::blocks_restore(pod)?;
    let state = containers(pod).find(|status| status.name == RESTORE_CONTAINER)?.state.as_ref()?;
    let message = format!(
        "Pod {} waits in {RESTORE_CONTAINER}. Its traffic is redirected to {proxy}, which starts only afterward.",
        pod.name_any()
    );
    let fix = format!("Run {proxy} as a native sidecar. {}", details("MeshBlocksRestore"));
    state.running.as_ref().map(|_| Finding::warning("MeshBlocksRestore", message, fix))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses).flatten())
}

fn failure(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let state = status.state.as_ref()?;
    let is_looping =
        state.waiting.as_ref().is_some_and(|waiting| waiting.reason.as_deref() == Some("CrashLoopBackOff"));
    let ended = if is_looping { status.last_state.as_ref()? } else { state };
    ended.terminated.as_ref().filter(|exit| exit.exit_code != 0)
}

/// The error with which the sidecar exited. Its termination message is the end of its log.
fn fatal_error(log: &str) -> Option<String> {
    let mut lines = log.lines().rev().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let line = lines.find(|line| line["message"] == "exiting with an error")?;
    line["error"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(container: &str, state: Value, last_exit: Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "web-0", "namespace": "shop"},
            "spec": {"initContainers": [{"name": container}], "containers": [{"name": "istio-proxy"}]},
            "status": {"initContainerStatuses": [{
                "name": container, "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": state, "lastState": {"terminated": last_exit},
            }]},
        }))
        .unwrap()
    }

    #[test]
    fn a_crash_loop_is_explained_by_the_last_exit() {
        let looping = || json!({"waiting": {"reason": "CrashLoopBackOff"}});
        let line = json!({"message": "exiting with an error", "error": "open /state: Permission denied"});
        let unwritable = json!({"exitCode": 1, "message": format!("a truncated line\n{line}\n")});
        let (cause, fix) = crash(&pod("decree", looping(), unwritable.clone())).unwrap();
        assert_eq!(cause, "container decree exited with code 1: open /state: Permission denied");
        assert!(fix.starts_with("Make the volume writable"), "{fix}");
        assert_eq!(crash(&pod("decree", json!({"running": {}}), unwritable)), None);

        let (cause, fix) =
            crash(&pod("app", looping(), json!({"exitCode": 137, "reason": "OOMKilled"}))).unwrap();
        assert_eq!(cause, "container app exited with code 137: OOMKilled");
        assert_eq!(fix, "Read the log with `kubectl -n shop logs web-0 -c app`.");
    }

    #[test]
    fn a_mesh_is_reported_only_while_the_restore_waits() {
        let finding = |state: Value| blocked_restore(&pod("decree-restore", state, Value::Null));
        assert!(finding(json!({"running": {}})).unwrap().message.contains("istio-proxy"));
        assert!(finding(json!({"terminated": {"exitCode": 0}})).is_none());
    }
}
