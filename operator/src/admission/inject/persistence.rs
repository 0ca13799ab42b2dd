//! Finds the application's writable volumes that survive a container restart or pod deletion, and so could
//! carry state into a new application instance.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec, Volume};

use super::volumes::NAMES;

/// The application's writable volumes, excluding scratch volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SurvivingVolumes {
    /// Volumes that are deleted with the pod. Maps name to kind, such as `cache` to `emptyDir`.
    pub container: BTreeMap<String, &'static str>,
    /// Volumes that outlive the pod. Maps name to kind, such as `data` to `persistentVolumeClaim`.
    pub pod: BTreeMap<String, &'static str>,
}

/// The lifetime of data written to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VolumeLifetime {
    /// The volume is not writable.
    ReadOnly,
    /// The data is deleted with the pod.
    WithPod(&'static str),
    /// The data outlives the pod, or its lifetime is unknown.
    Persistent(&'static str),
}

/// Classifies the volumes that `application` can write to, except those in `scratch` and the injected ones.
pub(crate) fn surviving_volumes(
    spec: &PodSpec,
    application: &Container,
    scratch: &[String],
) -> SurvivingVolumes {
    let mut found = SurvivingVolumes::default();
    for name in writable(application) {
        if scratch.iter().any(|scratch| scratch == name) || NAMES.contains(&name) {
            continue;
        }
        // The API server rejects a mount of an undefined volume.
        let Some(volume) = spec.volumes.iter().flatten().find(|volume| volume.name == name) else { continue };
        match volume_lifetime(volume) {
            VolumeLifetime::ReadOnly => {}
            VolumeLifetime::WithPod(kind) => drop(found.container.insert(name.to_owned(), kind)),
            VolumeLifetime::Persistent(kind) => drop(found.pod.insert(name.to_owned(), kind)),
        }
    }
    found
}

/// Names of writable mounts and of all block devices. A device can be read-only only through its claim.
fn writable(application: &Container) -> impl Iterator<Item = &str> {
    let mounts = application.volume_mounts.iter().flatten().filter(|mount| mount.read_only != Some(true));
    let devices = application.volume_devices.iter().flatten();
    mounts.map(|mount| mount.name.as_str()).chain(devices.map(|device| device.name.as_str()))
}

fn volume_lifetime(volume: &Volume) -> VolumeLifetime {
    // Destructure exhaustively, so that a new Kubernetes volume kind causes a compile error.
    let Volume {
        name: _,
        config_map,
        downward_api,
        image,
        projected,
        secret,
        empty_dir,
        ephemeral,
        git_repo,
        aws_elastic_block_store,
        azure_disk,
        azure_file,
        cephfs,
        cinder,
        csi,
        fc,
        flex_volume,
        flocker,
        gce_persistent_disk,
        glusterfs,
        host_path,
        iscsi,
        nfs,
        persistent_volume_claim,
        photon_persistent_disk,
        portworx_volume,
        quobyte,
        rbd,
        scale_io,
        storageos,
        vsphere_volume,
    } = volume;
    if config_map.is_some()
        || downward_api.is_some()
        || image.is_some()
        || projected.is_some()
        || secret.is_some()
    {
        return VolumeLifetime::ReadOnly;
    }
    // A generic ephemeral volume's claim is owned by the pod, so a recreated StatefulSet pod gets a new one.
    let with_pod = [
        (empty_dir.is_some(), "emptyDir"),
        (ephemeral.is_some(), "ephemeral"),
        (git_repo.is_some(), "gitRepo"),
    ];
    if let Some((_, kind)) = with_pod.into_iter().find(|(present, _)| *present) {
        return VolumeLifetime::WithPod(kind);
    }
    // An inline CSI volume is created per pod, but its driver may mount a persistent share.
    let persistent = [
        (aws_elastic_block_store.as_ref().map(|source| source.read_only), "awsElasticBlockStore"),
        (azure_disk.as_ref().map(|source| source.read_only), "azureDisk"),
        (azure_file.as_ref().map(|source| source.read_only), "azureFile"),
        (cephfs.as_ref().map(|source| source.read_only), "cephfs"),
        (cinder.as_ref().map(|source| source.read_only), "cinder"),
        (csi.as_ref().map(|source| source.read_only), "csi"),
        (fc.as_ref().map(|source| source.read_only), "fc"),
        (flex_volume.as_ref().map(|source| source.read_only), "flexVolume"),
        (flocker.as_ref().map(|_| None), "flocker"),
        (gce_persistent_disk.as_ref().map(|source| source.read_only), "gcePersistentDisk"),
        (glusterfs.as_ref().map(|source| source.read_only), "glusterfs"),
        (host_path.as_ref().map(|_| None), "hostPath"),
        (iscsi.as_ref().map(|source| source.read_only), "iscsi"),
        (nfs.as_ref().map(|source| source.read_only), "nfs"),
        (persistent_volume_claim.as_ref().map(|source| source.read_only), "persistentVolumeClaim"),
        (photon_persistent_disk.as_ref().map(|_| None), "photonPersistentDisk"),
        (portworx_volume.as_ref().map(|source| source.read_only), "portworxVolume"),
        (quobyte.as_ref().map(|source| source.read_only), "quobyte"),
        (rbd.as_ref().map(|source| source.read_only), "rbd"),
        (scale_io.as_ref().map(|source| source.read_only), "scaleIO"),
        (storageos.as_ref().map(|source| source.read_only), "storageos"),
        (vsphere_volume.as_ref().map(|_| None), "vsphereVolume"),
    ];
    let found = persistent.into_iter().find_map(|(present, kind)| present.map(|read_only| (read_only, kind)));
    match found {
        Some((Some(true), _)) => VolumeLifetime::ReadOnly,
        Some((_, kind)) => VolumeLifetime::Persistent(kind),
        None => VolumeLifetime::Persistent("unknown volume type"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn lifetime_of(volume: Value) -> VolumeLifetime {
        let mut named = volume;
        named["name"] = json!("v");
        volume_lifetime(&serde_json::from_value(named).unwrap())
    }

    #[test]
    fn every_volume_kind_is_classified_by_its_lifetime() {
        let read_only = ["configMap", "downwardAPI", "image", "projected", "secret"];
        let with_pod = ["emptyDir", "ephemeral", "gitRepo"];
        let persistent = [
            ("awsElasticBlockStore", json!({"volumeID": "v"})),
            ("azureDisk", json!({"diskName": "d", "diskURI": "u"})),
            ("azureFile", json!({"secretName": "s", "shareName": "s"})),
            ("cephfs", json!({"monitors": ["m"]})),
            ("cinder", json!({"volumeID": "v"})),
            ("csi", json!({"driver": "d"})),
            ("fc", json!({})),
            ("flexVolume", json!({"driver": "d"})),
            ("flocker", json!({})),
            ("gcePersistentDisk", json!({"pdName": "p"})),
            ("glusterfs", json!({"endpoints": "e", "path": "p"})),
            ("hostPath", json!({"path": "/p"})),
            ("iscsi", json!({"targetPortal": "t", "iqn": "i", "lun": 0})),
            ("nfs", json!({"server": "s", "path": "/p"})),
            ("persistentVolumeClaim", json!({"claimName": "c"})),
            ("photonPersistentDisk", json!({"pdID": "p"})),
            ("portworxVolume", json!({"volumeID": "v"})),
            ("quobyte", json!({"registry": "r", "volume": "v"})),
            ("rbd", json!({"monitors": ["m"], "image": "i"})),
            ("scaleIO", json!({"gateway": "g", "system": "s", "secretRef": {}})),
            ("storageos", json!({})),
            ("vsphereVolume", json!({"volumePath": "p"})),
        ];
        let no_read_only_form = ["flocker", "hostPath", "photonPersistentDisk", "vsphereVolume"];
        for kind in read_only {
            assert_eq!(lifetime_of(json!({kind: {"repository": "r"}})), VolumeLifetime::ReadOnly, "{kind}");
        }
        for kind in with_pod {
            assert_eq!(lifetime_of(json!({kind: {"repository": "r"}})), VolumeLifetime::WithPod(kind));
        }
        for (kind, mut source) in persistent {
            assert_eq!(lifetime_of(json!({kind: source})), VolumeLifetime::Persistent(kind));
            source["readOnly"] = json!(true);
            let as_read_only = lifetime_of(json!({kind: source}));
            assert_eq!(
                as_read_only == VolumeLifetime::ReadOnly,
                !no_read_only_form.contains(&kind),
                "{kind}"
            );
        }
        assert!(matches!(lifetime_of(json!({"kindOfTheFuture": {}})), VolumeLifetime::Persistent(_)));
    }

    #[test]
    fn only_the_applications_writable_non_scratch_volumes_count() {
        let spec: PodSpec = serde_json::from_value(json!({
            "containers": [],
            "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "c"}},
                {"name": "block", "persistentVolumeClaim": {"claimName": "d"}},
                {"name": "cache", "emptyDir": {"medium": "Memory"}},
                {"name": "tmp", "emptyDir": {}},
                {"name": "others", "hostPath": {"path": "/p"}}
            ]
        }))
        .unwrap();
        let application: Container = serde_json::from_value(json!({
            "name": "app",
            "volumeMounts": [
                {"name": "data", "mountPath": "/in", "readOnly": true},
                {"name": "data", "mountPath": "/out", "subPath": "out"},
                {"name": "cache", "mountPath": "/cache"},
                {"name": "tmp", "mountPath": "/tmp"},
                {"name": "undefined", "mountPath": "/n"}
            ],
            "volumeDevices": [{"name": "block", "devicePath": "/dev/x"}]
        }))
        .unwrap();
        let found = surviving_volumes(&spec, &application, &["tmp".to_owned()]);
        assert_eq!(found.container.into_iter().collect::<Vec<_>>(), [("cache".to_owned(), "emptyDir")]);
        assert_eq!(found.pod.keys().collect::<Vec<_>>(), ["block", "data"]);

        let all = ["block", "data", "tmp", "cache"].map(str::to_owned);
        assert_eq!(surviving_volumes(&spec, &application, &all), SurvivingVolumes::default());
    }
}
