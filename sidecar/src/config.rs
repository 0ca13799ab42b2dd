//! Command-line flags and environment variables: per-pod settings, file paths and listen addresses.

use std::net::SocketAddr;
use std::path::PathBuf;

use decree_wire::document::batch::BatchLimits;
use decree_wire::document::{Class, Mode, Reads};
use decree_wire::pod::{env, path, port, state_share};
use decree_wire::probe::{Liveness, Restart};

pub(crate) mod api_access;
pub mod credentials;
pub(crate) mod import;
pub(crate) mod signing_key;
mod standalone;
mod stored_skips;
pub mod watcher;

/// Settings that are fixed at process start.
#[derive(Clone, Debug, clap::Args)]
pub struct Config {
    /// Per-pod settings.
    #[command(flatten)]
    pub pod: Pod,
    /// File paths and listen addresses.
    #[command(flatten)]
    pub places: Locations,
}

/// Per-pod settings, set at injection.
#[derive(Clone, Debug, clap::Args)]
pub struct Pod {
    /// The pod's name.
    #[arg(long = "pod", env = env::POD)]
    pub name: String,
    /// The pod's UID.
    #[arg(long = "pod-uid", env = env::UID, default_value = "")]
    pub uid: String,
    /// The pod's namespace.
    #[arg(long, env = env::NAMESPACE, default_value = "default")]
    pub namespace: String,
    /// The agent class. Optional if the engine has only one.
    #[arg(long, env = env::CLASS)]
    pub class: Option<String>,
    /// The application's port, fixed at pod creation. Defaults to the port in the sidecar configuration.
    #[arg(long, env = env::APP_PORT)]
    pub app_port: Option<u16>,
    /// With `--app-port`, the path to which commands are POSTed. If unset, requests are replayed verbatim.
    #[arg(long, env = env::APPLY_PATH)]
    pub apply_path: Option<String>,
    /// With `--apply-path`, delivers commands in CloudEvents batches with these limits.
    #[arg(long, env = env::APPLY_BATCH, value_name = "MAX_COMMANDS,MAX_BYTES", requires = "apply_path")]
    pub apply_batch: Option<BatchLimits>,
    /// The newest command version that this pod's application understands.
    #[arg(long = "command-version", env = env::VERSION, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub version: u32,
    /// What is restarted to reset the application's state: its container or the whole pod.
    #[arg(long, env = env::RESTART, default_value_t = Restart::default(), default_value_if("state_in_memory", "true", "Container"))]
    pub restart: Restart,
    /// The application container's original liveness probe as JSON, if it has one.
    #[arg(long, env = env::LIVENESS)]
    pub liveness: Option<Liveness>,
    /// The pod's `terminationGracePeriodSeconds`. A terminating group member may keep voting for nearly this
    /// long.
    #[arg(long, env = env::GRACE, default_value_t = 30)]
    pub grace_seconds: u64,
    /// How long the application's `preStop` hook sleeps, in seconds. The sidecar keeps serving during that
    /// time.
    #[arg(long, env = env::LINGER, default_value_t = 0)]
    pub linger_seconds: u64,
    /// The pod's IP address, used for probes that specify no host.
    #[arg(long = "pod-ip", env = env::IP, default_value = "127.0.0.1")]
    pub ip: String,
    /// The pod is a dedicated voter. See [`Self::into_voter`].
    #[arg(skip)]
    pub is_voter: bool,
}

impl Pod {
    /// Turns these settings into those of a dedicated voter, which has no application.
    #[must_use]
    pub fn into_voter(self) -> Self {
        // No class has the empty name, whereas `None` would select an engine's only class.
        Self { is_voter: true, class: Some(String::new()), ..self }
    }

    /// Overrides the port and delivery mode of `class` with the values that this pod was created with.
    ///
    /// Changes to them apply only to new pods. With a different path, the running application would respond
    /// 404 to every command, which counts as applied.
    pub(crate) fn override_class(&self, class: Class) -> Class {
        let Some(port) = self.app_port else { return class };
        let mode = match (&self.apply_path, class.mode) {
            (Some(path), _) => Mode::Apply { path: path.clone() },
            (None, Mode::Apply { .. }) => Mode::Replicate { rules: Vec::new(), reads: Reads::default() },
            (None, replicate @ Mode::Replicate { .. }) => replicate,
        };
        Class { port, mode, batch: self.apply_batch, ..class }
    }

    /// Whether the pod was created for HTTP replication.
    pub fn replicates(&self) -> bool {
        self.app_port.is_some() && self.apply_path.is_none()
    }
}

/// File paths and listen addresses. The defaults suit a pod. Set the flags to run without Kubernetes.
#[derive(Clone, Debug, clap::Args)]
pub struct Locations {
    /// The sidecar configuration: a file, or the directory where its Secret is mounted.
    #[arg(long, env = "DECREE_DOCUMENT", default_value = path::DOCUMENT)]
    pub document: PathBuf,
    /// State directory, which holds the journal and the deduplication window.
    #[arg(long, env = "DECREE_STATE", default_value = path::STATE)]
    pub state: PathBuf,
    /// Size limit of the state directory in bytes. Defaults to the capacity of its disk.
    #[arg(long, env = env::STATE_LIMIT)]
    pub state_limit: Option<u64>,
    /// The container's ephemeral storage limit in bytes. It lowers `--state-limit` if that would not fit.
    #[arg(long, env = env::DISK_LIMIT)]
    pub disk_limit: Option<u64>,
    /// The directory with the application's files, for snapshots of a volume. It is emptied whenever the pod UID
    /// changes.
    #[arg(long, env = env::VOLUME, requires = "uid")]
    pub volume: Option<PathBuf>,
    /// The application keeps no state when its process restarts. Without this or `--volume`, a standalone member replays
    /// the log into no restarted application. It makes `Container` the default of `--restart`.
    #[arg(long, env = "DECREE_STATE_IN_MEMORY")]
    pub state_in_memory: bool,
    /// Directory for the Unix socket.
    #[arg(long, env = "DECREE_RUN", default_value = path::RUN)]
    pub run: PathBuf,
    /// File with the pod's token, which authenticates certificate requests.
    #[arg(long, env = "DECREE_TOKEN", default_value = path::TOKEN)]
    pub token: PathBuf,
    /// Directory in which the issued peer certificate is cached. Nothing is cached if it does not exist.
    #[arg(long, env = "DECREE_IDENTITY", default_value = path::IDENTITY)]
    pub identity: PathBuf,
    /// Listen address of the local API for the application.
    #[arg(long, env = "DECREE_API", default_value_t = SocketAddr::from(([127, 0, 0, 1], port::API)))]
    pub api: SocketAddr,
    /// Listen address for `/livez`, `/readyz`, `/metrics` and `/status`. Defaults to all of the pod's
    /// addresses.
    #[arg(long, env = "DECREE_HEALTH", default_value_t = port::wildcard_address(port::HEALTH))]
    pub health: SocketAddr,
    /// Listen address of the HTTP replication proxy. Defaults to all of the pod's addresses.
    #[arg(long, env = "DECREE_REPLICATE", default_value_t = port::wildcard_address(port::REPLICATE))]
    pub replicate: SocketAddr,
    /// Threads for the proxy alone. With 0, it shares the main thread. Defaults to the CPU limit minus two cores,
    /// and to at most 4.
    #[arg(long, env = "DECREE_PROXY_THREADS")]
    pub proxy_threads: Option<u8>,
    /// Listen address for peer traffic on the Raft backend. Defaults to all of the pod's addresses.
    #[arg(long, env = "DECREE_PEERS", default_value_t = port::wildcard_address(port::PEERS))]
    pub peers: SocketAddr,
}

impl Locations {
    /// The ports of the sidecar's listeners, and that of the application.
    pub(crate) fn ports(&self, app_port: Option<u16>) -> Vec<u16> {
        [self.api, self.health, self.replicate].iter().map(SocketAddr::port).chain(app_port).collect()
    }

    /// The size limit of the state directory in bytes, if it has one besides its disk's capacity.
    pub(crate) fn effective_state_limit(&self) -> Option<u64> {
        // The kubelet reports 0 if it does not account for ephemeral storage.
        let share = self.disk_limit.filter(|limit| *limit > 0).map(state_share);
        self.state_limit.map(|limit| limit.min(share.unwrap_or(limit)))
    }

    /// The local API's Unix socket.
    pub fn socket(&self) -> PathBuf {
        // The file name must match the injected one. Only the directory is configurable.
        self.run.join(PathBuf::from(path::SOCKET).file_name().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use decree_wire::document::Document;
    use decree_wire::identity::Peer;
    use decree_wire::position::EngineName;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct PodFlags {
        #[command(flatten)]
        pod: Pod,
    }

    #[test]
    fn the_state_limit_fits_the_pods_real_ephemeral_storage_limit() {
        #[derive(Parser)]
        struct Flags {
            #[command(flatten)]
            pod: Pod,
            #[command(flatten)]
            locations: Locations,
        }
        let limit = |disk: u64| {
            let flags =
                ["sidecar", "--pod", "a-0", "--state-limit", "1073741824", "--disk-limit", &disk.to_string()];
            Flags::parse_from(flags).locations.effective_state_limit().unwrap()
        };
        assert_eq!([64 << 20, 1 << 30, 100 << 30, 0].map(limit), [32 << 20, 960 << 20, 1 << 30, 1 << 30]);
    }

    #[test]
    fn a_pod_keeps_the_port_and_delivery_mode_that_it_was_created_with() {
        let parse = |flags: &[&str]| {
            PodFlags::try_parse_from([&["sidecar", "--pod", "a-0"], flags].concat())
                .unwrap_or_else(|e| panic!("{e}"))
                .pod
        };
        let class = |port: u16, mode: serde_json::Value| -> Class {
            let class = json!({"name": "a", "port": port, "mode": mode, "overdueAfterMs": 1000});
            serde_json::from_value(class).unwrap()
        };
        let apply = |path: &str| json!({"apply": {"path": path}});
        let replicate = json!({"replicate": {"rules": [], "reads": "Acknowledged"}});
        let pod = parse(&["--app-port", "80", "--apply-path", "/a"]);
        for updated in [class(80, apply("/b")), class(81, apply("/a")), class(80, replicate.clone())] {
            assert_eq!(pod.override_class(updated), class(80, apply("/a")));
        }
        assert_eq!(parse(&["--app-port", "80"]).override_class(class(81, apply("/a"))), class(80, replicate));
        let batching = Class { batch: "5,99".parse().ok(), ..class(80, apply("/a")) };
        assert_eq!(pod.override_class(batching.clone()), class(80, apply("/a")));
        let pod = parse(&["--app-port", "80", "--apply-path", "/a", "--apply-batch", "5,99"]);
        assert_eq!(pod.override_class(class(80, apply("/a"))), batching);
        assert_eq!(parse(&[]).override_class(class(81, apply("/b"))), class(81, apply("/b")));
    }

    #[derive(Parser)]
    struct Run {
        #[command(flatten)]
        config: Config,
    }

    #[test]
    fn the_examples_in_the_standalone_guide_are_consistent() {
        let page = include_str!("../../docs/how-to/standalone.md");
        let between = |begin: &str, end: &str| {
            let (_, rest) = page.split_once(begin).unwrap();
            rest.split_once(end).unwrap().0
        };
        let document = Document::read(between("```json\n", "```").as_bytes()).unwrap();
        let fixed = document.group.as_ref().unwrap().fixed.as_ref().unwrap();
        assert!(document.owns(&fixed.settings));
        assert!(fixed.settings.classes.contains_key(&document.class(None).unwrap().name));
        assert_eq!(fixed.members.len(), 3);
        for (n, member) in fixed.members.iter().enumerate() {
            let substitute = |text: &str| text.replace("$n", &n.to_string());
            let line = substitute(between("  decree-sidecar ", " &\n")).replace('\\', "");
            let run = Run::try_parse_from(["sidecar"].into_iter().chain(line.split_whitespace()));
            let Config { pod, places: locations } = run.unwrap_or_else(|e| panic!("{e}")).config;
            assert_eq!((&pod.name, &locations.peers.to_string()), (&member.pod, &member.address));
            let Peer { cluster, namespace, engine, pod, .. } =
                substitute(between("URI:", "\"")).parse().unwrap();
            assert_eq!((&cluster, &pod), (&document.cluster, &member.pod));
            assert_eq!(EngineName { namespace, name: engine }, document.engine);
        }
    }
}
