//! The injected volumes: configuration Secret, sidecar state, Unix socket directory, and a group member's
//! token and certificate.

use decree_crds::labels;
use decree_wire::issuance::AUDIENCE;
use decree_wire::pod::path;
use k8s_openapi::api::core::v1::{
    EmptyDirVolumeSource, PodSpec, ProjectedVolumeSource, SecretVolumeSource, ServiceAccountTokenProjection,
    Volume, VolumeMount, VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::model::quantity::bytes;

const CONFIG: &str = "decree-document";
const STATE: &str = "decree-state";
const RUN: &str = "decree-run";
/// Disk-backed, so that a member keeps its certificate across a node restart even while the operator is
/// unavailable.
const IDENTITY: &str = "decree-identity";

const TOKEN: &str = "decree-token";
/// The token's lifetime. The kubelet renews it after 80% of this.
const TOKEN_SECONDS: i64 = 3600;

/// The names of all injected volumes.
pub const NAMES: [&str; 5] = [CONFIG, STATE, RUN, TOKEN, IDENTITY];

/// Local volumes that would block cluster autoscaler scale-down. They are safe to evict: their content is
/// rebuilt from the log or reissued.
pub const LOCAL: [&str; 3] = [STATE, RUN, IDENTITY];

/// The default size limit for the sidecar's state, as a quantity and in bytes.
const STATE_LIMIT: (&str, u64) = ("1Gi", 1 << 30);
/// Leaves room for a hook, its bytecode and its handler table.
const RUN_LIMIT: &str = "4Mi";

/// The bytes that the state volume may hold before the kubelet evicts the pod, or `None` if only the volume's
/// capacity limits it. `user_volume` is the user's volume for the state, if any.
pub fn state_limit(spec: &PodSpec, user_volume: Option<&str>) -> Option<u64> {
    let Some(user_volume) = user_volume else { return Some(STATE_LIMIT.1) };
    empty_dir(spec, user_volume)?;
    // Without a limit, the log would fill the nodes' disks, on all members at once.
    Some(size_limit(spec, user_volume).unwrap_or(STATE_LIMIT.1))
}

/// The `sizeLimit` of the emptyDir called `name`. The kubelet takes zero for no limit.
pub(super) fn size_limit(spec: &PodSpec, name: &str) -> Option<u64> {
    bytes(empty_dir(spec, name)?.size_limit.as_ref()?).filter(|bytes| *bytes > 0)
}

fn empty_dir<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a EmptyDirVolumeSource> {
    spec.volumes.iter().flatten().find(|known| known.name == name)?.empty_dir.as_ref()
}

/// The volumes to add to the pod. `member` is whether it belongs to a group, and `user_volume` is the user's volume
/// for the sidecar's state.
pub fn of_pod(engine: &str, member: bool, user_volume: Option<&str>) -> Vec<Volume> {
    let secret = SecretVolumeSource {
        secret_name: Some(labels::config_secret(engine)),
        ..SecretVolumeSource::default()
    };
    let document = Volume { name: CONFIG.to_owned(), secret: Some(secret), ..Volume::default() };
    let state = user_volume.is_none().then(|| empty(STATE, STATE_LIMIT.0));
    let identity = member.then(|| empty(IDENTITY, "1Mi"));
    let volumes = [Some(document), state, Some(empty(RUN, RUN_LIMIT)), member.then(token), identity];
    volumes.into_iter().flatten().collect()
}

/// The projected token with which the sidecar authenticates its certificate requests.
fn token() -> Volume {
    let token = ServiceAccountTokenProjection {
        audience: Some(AUDIENCE.to_owned()),
        expiration_seconds: Some(TOKEN_SECONDS),
        path: token_location().1.to_owned(),
    };
    let source = VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() };
    let projected = ProjectedVolumeSource { sources: Some(vec![source]), ..ProjectedVolumeSource::default() };
    Volume { name: TOKEN.to_owned(), projected: Some(projected), ..Volume::default() }
}

/// The token's directory and file name.
fn token_location() -> (&'static str, &'static str) {
    path::TOKEN.rsplit_once('/').expect("the token path includes a directory")
}

/// The sidecar's mounts. The Secret is mounted as a directory, because `subPath` mounts never receive
/// updates.
pub fn of_sidecar(member: bool, user_volume: Option<&str>) -> Vec<VolumeMount> {
    let document = VolumeMount { read_only: Some(true), ..mount(CONFIG, path::DOCUMENT) };
    let state = mount(user_volume.unwrap_or(STATE), path::STATE);
    let mut mounts = vec![document, state, mount(RUN, path::RUN)];
    if member {
        mounts.push(VolumeMount { read_only: Some(true), ..mount(TOKEN, token_location().0) });
        mounts.push(mount(IDENTITY, path::IDENTITY));
    }
    mounts
}

/// The name of the PersistentVolumeClaim behind `volume`, or `None` if it is not backed by one.
pub fn claim(spec: &PodSpec, volume: &str) -> Option<String> {
    let volume = spec.volumes.iter().flatten().find(|known| known.name == volume)?;
    volume.persistent_volume_claim.as_ref().map(|claim| claim.claim_name.clone())
}

/// The application's mount. It covers the directory, because the socket is recreated each time the sidecar
/// starts.
pub fn of_application() -> VolumeMount {
    mount(RUN, path::RUN)
}

fn empty(name: &str, limit: &str) -> Volume {
    let source = EmptyDirVolumeSource {
        size_limit: Some(Quantity(limit.to_owned())),
        ..EmptyDirVolumeSource::default()
    };
    Volume { name: name.to_owned(), empty_dir: Some(source), ..Volume::default() }
}

fn mount(name: &str, path: &str) -> VolumeMount {
    VolumeMount { name: name.to_owned(), mount_path: path.to_owned(), ..VolumeMount::default() }
}
