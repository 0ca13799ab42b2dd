//! Checks the volume that `agents[].snapshot.volume` names, and finds out how the sidecar must access it.

use std::collections::BTreeSet;

use decree_crds::engine::agents::Agent;
use decree_wire::pod::path;
use k8s_openapi::api::core::v1::{Container, PodSpec, VolumeMount};

use super::rejection::Refusal;

/// The application's volume that the sidecar copies and restores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotVolume {
    /// The pod volume's name.
    pub(super) name: String,
    /// Its type, such as `emptyDir`.
    pub(super) kind: &'static str,
    /// The directory that the application mounts, if it mounts only one.
    sub_path: Option<String>,
    /// The application's UID, which owns its files.
    pub(super) user: i64,
    /// The application's GID, if the pod sets one.
    pub(super) group: Option<i64>,
}

impl SnapshotVolume {
    /// The writable mount for the sidecar.
    pub(super) fn mount(&self) -> VolumeMount {
        VolumeMount {
            name: self.name.clone(),
            mount_path: path::VOLUME.to_owned(),
            sub_path: self.sub_path.clone(),
            ..VolumeMount::default()
        }
    }
}

/// The name of the volume from which the class takes snapshots, if it does.
pub(super) fn name(agent: &Agent) -> Option<&String> {
    Some(&agent.snapshot.as_ref()?.volume.as_ref()?.name)
}

/// Finds the class's snapshot volume in the pod, and refuses the pod if the sidecar could not restore it.
pub(super) fn find(
    spec: &PodSpec,
    application: &Container,
    engine: &str,
    agent: &Agent,
) -> Result<Option<SnapshotVolume>, Refusal> {
    let Some(name) = name(agent) else { return Ok(None) };
    let container = &application.name;
    let unusable = |problem: String| Refusal::SnapshotVolumeUnusable {
        engine: engine.to_owned(),
        volume: name.clone(),
        problem,
    };
    let volume = spec.volumes.iter().flatten().find(|volume| volume.name == *name).ok_or_else(|| {
        unusable(
            "the pod has no such volume. Add it to the pod template's volumes or to the StatefulSet's \
             volumeClaimTemplates"
                .into(),
        )
    })?;
    let claim = volume.persistent_volume_claim.as_ref();
    let kinds = [
        (volume.empty_dir.is_some(), "emptyDir"),
        (volume.ephemeral.is_some(), "ephemeral"),
        (claim.is_some_and(|claim| claim.read_only != Some(true)), "persistentVolumeClaim"),
    ];
    let (_, kind) = kinds.into_iter().find(|(present, _)| *present).ok_or_else(|| {
        unusable("its type is not supported. Use an emptyDir, an ephemeral volume or a writable claim".into())
    })?;
    let mounts = application.volume_mounts.iter().flatten();
    let mounts: Vec<_> =
        mounts.filter(|mount| mount.name == *name && mount.read_only != Some(true)).collect();
    if mounts.is_empty() {
        return Err(unusable(format!(
            "container {container:?} does not mount it writable. Mount it where the state is stored"
        )));
    }
    // The expression depends on the application's environment, and may name another directory in each pod.
    if mounts.iter().any(|mount| mount.sub_path_expr.as_ref().is_some_and(|text| !text.is_empty())) {
        return Err(unusable(format!(
            "container {container:?} mounts it with subPathExpr. Use subPath instead"
        )));
    }
    let paths: BTreeSet<&str> =
        mounts.iter().map(|mount| mount.sub_path.as_deref().unwrap_or_default()).collect();
    let sub_path =
        paths.first().filter(|path| paths.len() == 1 && !path.is_empty()).map(|path| (*path).to_owned());
    let of_container = application.security_context.as_ref();
    let of_pod = spec.security_context.as_ref();
    let user = of_container
        .and_then(|context| context.run_as_user)
        .or(of_pod.and_then(|context| context.run_as_user));
    let user = user
        .ok_or_else(|| Refusal::SnapshotUserUnknown { container: container.clone(), volume: name.clone() })?;
    let group = of_container
        .and_then(|context| context.run_as_group)
        .or(of_pod.and_then(|context| context.run_as_group));
    Ok(Some(SnapshotVolume { name: name.clone(), kind, sub_path, user, group }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "securityContext: {runAsUser: 1000, runAsGroup: 2000}";
    const EMPTY: &str = "{name: data, emptyDir: {}}";
    const MOUNT: &str = "volumeMounts: [{name: data, mountPath: /data}]";

    fn find_in(pod: &str, volume: &str, container: &str) -> Result<SnapshotVolume, Refusal> {
        let spec = format!("{pod}\nvolumes: [{volume}]\ncontainers: [{{name: app, {container}}}]");
        let spec: PodSpec = serde_yaml::from_str(&spec).unwrap();
        let agent = "{class: a, app: {port: 80}, apply: {path: /}, snapshot: {volume: {name: data}}}";
        find(&spec, &spec.containers[0], "policy", &serde_yaml::from_str(agent).unwrap()).map(Option::unwrap)
    }

    #[test]
    fn a_volume_that_cannot_be_restored_is_refused_with_the_remedy() {
        let claim = "{name: data, persistentVolumeClaim: {claimName: c, readOnly: true}}";
        let mount = |more: &str| format!("volumeMounts: [{{name: data, mountPath: /data, {more}}}]");
        for (result, remedy) in [
            (find_in(USER, "", MOUNT), "volumeClaimTemplates"),
            (find_in(USER, "{name: data, hostPath: {path: /}}", MOUNT), "Use an emptyDir"),
            (find_in(USER, claim, MOUNT), "a writable claim"),
            (find_in(USER, EMPTY, &mount("readOnly: true")), "does not mount it writable"),
            (find_in(USER, EMPTY, &mount("subPathExpr: $(POD)")), "Use subPath"),
            (find_in("", EMPTY, MOUNT), "securityContext.runAsUser"),
        ] {
            let message = result.unwrap_err().to_string();
            assert!(message.contains(remedy), "{remedy} in {message}");
        }
    }

    #[test]
    fn the_containers_user_overrides_the_pods() {
        let volume = find_in(USER, EMPTY, &format!("{MOUNT}, securityContext: {{runAsUser: 0}}")).unwrap();
        assert_eq!((volume.user, volume.group), (0, Some(2000)));
    }

    #[test]
    fn only_a_single_sub_path_is_mounted_by_itself() {
        let sub_path = |paths: &[&str]| {
            let mounts =
                paths.iter().map(|path| format!("{{name: data, mountPath: /{path}, subPath: '{path}'}}"));
            let container = format!("volumeMounts: [{}]", mounts.collect::<Vec<_>>().join(", "));
            find_in(USER, EMPTY, &container).unwrap().mount().sub_path
        };
        assert_eq!(sub_path(&["db"]).as_deref(), Some("db"));
        assert_eq!([sub_path(&[""]), sub_path(&["db", "wal"]), sub_path(&["db", ""])], [None, None, None]);
    }
}
