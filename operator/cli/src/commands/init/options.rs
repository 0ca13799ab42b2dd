//! The command line of `decree init`.

use std::path::PathBuf;

use crate::dev::options::{Rule, SpecFlags, parse_rule};
use crate::manifest::production::Installation;
use crate::util::object_name;

/// Write a Kustomize directory that runs a Deployment as a production engine
///
/// It takes a Deployment or StatefulSet, and needs no cluster. It does not keep the manifests' comments, and
/// never writes the value of a header. In place of `--replicate`, the manifests can have a Raft engine with one
/// class. See docs/how-to/production.md.
///
/// A Deployment keeps its replicas, strategy, autoscaler and disruption budget, and the operator runs dedicated
/// voters for its log. The pods get the engine's labels. Unless they are already spread, they prefer different
/// nodes and zones.
///
/// It also converts the other objects, and prints each change:
///
/// - In a Service, PodMonitor, ServiceMonitor or `prometheus.io/port` annotation, the application's port
///   becomes 7072.
/// - In a NetworkPolicy, the port changes too, unless the policy also selects other workloads. New policies
///   allow the other connections that agents and voters need.
/// - If the application has only one writable PersistentVolumeClaim, each pod gets a claim of its own. That
///   volume becomes `snapshot.volume`, and its files are compared. The old claim is kept. A missing `runAsUser`
///   becomes 65532. See docs/how-to/adopt.md#a-persistentvolumeclaim.
/// - A DecisionEngine with `replicate` gets `readYourWrites: true`, unless it has that setting.
/// - Secrets are left out, as are Helm hooks that do not run at installation.
///
/// A Deployment becomes a StatefulSet only if each pod needs a claim, for that volume or for a `sidecar.volume`
/// in your engine. A StatefulSet's pods get a claim for the log and vote, so these change too:
///
/// - The workload has at least three pods.
/// - A HorizontalPodAutoscaler or KEDA ScaledObject targets the StatefulSet, and keeps at least three pods.
/// - A VerticalPodAutoscaler targets the StatefulSet.
/// - A PodDisruptionBudget allows one eviction at a time, unless it also selects other workloads.
/// - An Argo Rollout with `workloadRef` is left out, and the StatefulSet gets its replicas.
/// - Any other object that refers to the Deployment is reported, so that you can change it.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Example:\n  decree init -n shop -f opa.yaml --replicate 'PUT,PATCH,DELETE /v1/' --state-check /v1/data"
)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// Manifests with a Deployment or StatefulSet, and its Services: files, directories, or - for standard input
    #[arg(short, long, required = true, num_args = 1.., value_name = "FILE")]
    pub(super) filename: Vec<PathBuf>,
    /// The directory to write to. No file is overwritten
    #[arg(long, default_value = "decree")]
    pub(super) dir: PathBuf,
    /// The workload, if the manifests have several
    #[arg(long, value_name = "NAME")]
    pub(super) workload: Option<String>,
    /// The application's container, if the pod has several [default: kubectl's default container]
    #[arg(long, value_name = "NAME")]
    pub(super) container: Option<String>,
    /// The application's HTTP port [default: the one named http, or the only one]
    ///
    /// A probe of this port gives the health path.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) port: Option<u16>,
    /// The engine's name [default: the workload's, shortened to 40 characters]
    #[arg(long, value_name = "NAME")]
    pub(super) engine: Option<String>,
    /// A ServiceAccount that may write. Repeat it for several [default: a new one, ENGINE-writer]
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_parser = parse_writer)]
    pub(super) writer: Vec<String>,
    /// The application checks its own logins or API keys, so writes need no ServiceAccount token
    ///
    /// The engine then has no `authorize`, and accepts the finding `WritersUnauthenticated`. You usually need
    /// `--store-header` too.
    #[arg(long, conflicts_with = "writer")]
    pub(super) own_login: bool,
    /// Keep the data on the workload's claim: the engine waits for its import. See docs/how-to/adopt.md
    ///
    /// Sets `import`. A workload with a writable claim needs this or `--start-empty`.
    #[arg(long)]
    pub(super) adopt: bool,
    /// Start without the data on the workload's claim
    #[arg(long, conflicts_with = "adopt")]
    pub(super) start_empty: bool,
    /// Add the security context that the restricted Pod Security level needs. Each image needs a numeric user
    /// other than root, or runAsUser
    ///
    /// Fails if an existing field needs a higher level.
    #[arg(long)]
    pub(super) restricted: bool,
    /// Where the operator runs, for the NetworkPolicy that lets it reach the agents
    #[arg(long, value_name = "NAME", default_value = Installation::USUAL_NAMESPACE, value_parser = object_name::name)]
    pub(super) operator_namespace: String,
    /// Take the rules and the other flags of the last `decree dev` in this state directory. Flags given here
    /// are added
    ///
    /// Without a value, the directory is `.decree`.
    #[arg(long, value_name = "DIR", num_args = 0..=1, default_missing_value = ".decree")]
    pub(super) from_dev: Option<PathBuf>,
    /// Requests that change state, as methods and a path prefix: 'PUT,DELETE /v1/'. Repeat it for several rules
    /// [default: 'POST,PUT,PATCH,DELETE /']
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) replicate: Vec<Rule>,
    #[command(flatten)]
    pub(super) fields: SpecFlags,
}

fn parse_writer(text: &str) -> Result<String, &'static str> {
    let is_valid = text.splitn(2, '/').all(|part| object_name::name(part).is_ok());
    is_valid.then(|| text.into()).ok_or("expected a ServiceAccount's NAME or NAMESPACE/NAME")
}
