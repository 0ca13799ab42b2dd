//! `spec.agents`: agent classes, their applications, and how commands are delivered.

use std::time;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use kube::core::Duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::authorize::Authorize;
use super::deterministic::Deterministic;
use super::enrich::Enrichment;
use super::kafka::SecretName;
use super::receive::{Receive, StartAt};
use super::rollout::{InitialState, Rollout, Strategy};
use super::snapshots::{SnapshotSource, VolumeSource};

/// A class of agents that run the same application.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.replicate) != has(self.apply)")
    .message("exactly one of replicate and apply must be set. Use replicate for an unmodified application, or apply for one with a dedicated command endpoint."),
    validation = Rule::new("!has(self.snapshot) || !has(self.replicate) || !has(self.replicate.rules) || self.replicate.rules.all(r, !has(r.compact) || !r.compact)")
    .message("compact cannot be combined with snapshot, because such a class stores its state instead of its commands. Remove one of them."),
    validation = Rule::new("has(self.snapshot) || !has(self.rollout) || !has(self.rollout.strategy) || self.rollout.strategy != 'Handover'")
    .message("rollout.strategy Handover requires spec.snapshots and snapshot.http or snapshot.volume, because a new revision must load the state instead of replaying commands. Set them, or use Replay."),
    validation = Rule::new("has(self.snapshot) || !has(self.rollout) || !has(self.rollout.initialState) || self.rollout.initialState != 'FirstPod'")
    .message("rollout.initialState FirstPod requires spec.snapshots and snapshot.http or snapshot.volume, because the other pods must load the first pod's state. Set them, or use EachPod."))]
pub struct Agent {
    /// Name of the class: a DNS label of at most 40 characters. Pods select it with the label
    /// `decree.dev/class`, which is optional for an engine's only class, not counting those added with `startAt: Now`.
    #[schemars(length(min = 1, max = 40), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub class: String,
    /// How the sidecar connects to the application and handles delivery failures.
    pub app: App,
    /// Enables HTTP replication: requests that match a rule become commands and are sent to every agent's
    /// application. Set exactly one of `replicate` and `apply`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicate: Option<Replicate>,
    /// Delivers each command as a POST to a dedicated application endpoint. Set exactly one of `replicate`
    /// and `apply`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apply: Option<Apply>,
    /// Which part of the application's responses is compared across agents to detect divergence: Outcome
    /// (status code and body), Status (status code only) or None (no comparison). Changes are recorded in the
    /// log and apply from that position. Default: Outcome.
    #[serde(default)]
    pub digest: Digest,
    /// How the application's state is captured for snapshots. Requires `spec.snapshots`, and exactly one of
    /// `http` and `volume`. Default: the commands themselves are stored and replayed; see
    /// `replicate.rules[].compact`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotSource>,
    /// How a new revision of the application takes over. Default: other code never replays earlier commands. See
    /// docs/how-to/rollouts.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Limits the commands that the class receives. It always receives those of its own clients, and the events
    /// of subscriptions to it. Any other command, including one from a Kafka producer, must match `types` or
    /// `rules`. Changes are recorded in the log and apply from that position. Default: every command.
    ///
    /// A class knows only the IDs of the commands that it has received, and reports others as `unknown`. If a
    /// client sends a command to another class and retries it at this one, this class applies it once, and the
    /// others ignore it as a duplicate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive: Option<Receive>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// Where in the log the class starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<StartAt>,
    /// Lists the routes of the local API that the application may use without a token, besides the
    /// status, barriers, counters, sets and upstreams. Commands: propose and look up commands, without
    /// `authorize`. Decisions: stream the whole log. Default: Commands with `apply`, and neither with
    /// `replicate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub local_api: Option<Vec<LocalRoutes>>,
}

impl Agent {
    /// Whether the application's port is to be closed, which is the default with `replicate`.
    pub fn isolates(&self) -> bool {
        self.replicate.as_ref().is_some_and(|replicate| replicate.isolate.unwrap_or(true))
            || self.apply.as_ref().is_some_and(|apply| apply.isolate)
    }

    /// `snapshot.volume`.
    pub fn volume(&self) -> Option<&VolumeSource> {
        self.snapshot.as_ref()?.volume.as_ref()
    }

    /// Whether `snapshot.volume.pinSqlite` is set.
    pub fn pins_sqlite(&self) -> bool {
        self.volume().is_some_and(|volume| volume.pin_sqlite == Some(true))
    }

    /// Whether `snapshot.volume` is set.
    pub fn has_volume(&self) -> bool {
        self.volume().is_some()
    }

    /// Whether `startAt` is `Now`.
    pub fn starts_now(&self) -> bool {
        self.start_at == Some(StartAt::Now)
    }

    /// The rollout settings, if the strategy is `Handover`.
    pub fn handover(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.strategy == Some(Strategy::Handover))
    }

    /// Whether no strategy is set, so that only the code that applied the earlier commands may replay them.
    pub fn follows_code(&self) -> bool {
        self.rollout.as_ref().is_none_or(|rollout| rollout.strategy.is_none())
    }

    /// Whether other code takes over by a handover.
    pub fn hands_over(&self) -> bool {
        self.handover().is_some() || self.follows_code() && self.snapshot.is_some()
    }

    /// Whether `rollout.initialState` is `FirstPod`, which is the default wherever it is valid.
    pub fn shares_first_start(&self) -> bool {
        match self.rollout.as_ref().and_then(|rollout| rollout.initial_state) {
            Some(chosen) => chosen == InitialState::FirstPod,
            None => self.snapshot.is_some() && !self.starts_now(),
        }
    }
}

/// Routes of a restricted local API that can be opened to the application.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalRoutes {
    /// Propose and look up commands.
    Commands,
    /// Stream the log.
    Decisions,
}

/// The application in an agent's pod.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.volumeCheck) || !has(self.stateCheck) || self.stateCheck.path == 'volume'")
    .message("volumeCheck cannot be combined with the stateCheck of a route, because a class has one state check. Remove one of them."))]
pub struct App {
    /// Name of the application container. Required if the pod has more than one container.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub container: Option<String>,
    /// Port that the application listens on. Ports 7070 to 7073 are reserved for the sidecar.
    #[schemars(range(min = 1, max = 65535))]
    #[x_kube(validation = Rule::new("self < 7070 || self > 7073")
        .message("ports 7070 to 7073 are reserved for the sidecar. Run the application on a different port."))]
    pub port: i32,
    /// HTTP health check for the application. Delivery waits until it passes. Default: the application is
    /// healthy when its port accepts a TCP connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// How long a delivery may go without a response before the agent is reported as overdue. The delivery is
    /// not canceled. It also limits the wait for a handler that goes on after its response. Range: 1s to 24h. Default: 30s.
    #[serde(default = "default_overdue_after")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("app.overdueAfter must use the units ms, s, m or h, and be from 1s to 24h, for example 30s"))]
    pub overdue_after: Duration,
    /// How long a streamed response to a command may go without data. Comments in an event stream do not count.
    /// Every agent then stops reading it after the same event, and its status is the outcome. Range: 1s to 24h.
    /// Default: 2m.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("app.streamIdleTimeout must use the units ms, s, m or h, and be from 1s to 24h, for example 2m"))]
    pub stream_idle_timeout: Option<Duration>,
    /// How long a streamed response to a command may last in total, with the same effect as `streamIdleTimeout`. It
    /// is never shorter than that. Range: 1s to 24h. Default: 10m.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("app.streamTimeout must use the units ms, s, m or h, and be from 1s to 24h, for example 10m"))]
    pub stream_timeout: Option<Duration>,
    /// Maximum delivery attempts per command, counted across application restarts. The agent then halts until
    /// the command is skipped (see `onPoison`) or the application accepts a command that it had only
    /// rejected. Changes are recorded in the log and apply from that position. Range: 1 to 1000. Default: 8.
    #[serde(default = "default_max_attempts")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_attempts: i32,
    /// What to do with a poison command, one that has exhausted `maxAttempts`. Halt: agents wait until you fix
    /// the application or skip the command with the annotation `decree.dev/skip`. Skip: the command is skipped
    /// automatically once it has halted every live agent of the class, unless any agent has ever advanced past
    /// it. Skip also applies to a command that all of them refuse with 408 or 429 for longer than
    /// `overdueAfter`. Default: Halt. See docs/guarantees.md#poison-commands.
    #[serde(default)]
    pub on_poison: OnPoison,
    /// Compares the application's whole state across agents, also while they are idle, to detect lost state and
    /// writes that bypass the log. The state is the response to a GET. To compare files, use `volumeCheck`.
    /// Default: no check. See docs/how-to/find-divergence.md#compare-the-state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_check: Option<StateCheck>,
    /// Up to 32 JSON pointers to fields of the state that a state check leaves out, such as `/runs/*/duration`. A segment
    /// `*` matches every member or element. For a volume, a pointer is a path, and then a SQLite table and a column, as
    /// in `/logs/*.txt` or `/shop.db/users/last_seen`. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 256), pattern(r"^/")))]
    pub state_check_ignore: Vec<String>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// What to do when agents diverge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_divergence: Option<OnDivergence>,
    /// Injects a hook into a Python, Node or Java application. While the application handles a command, its
    /// clock is then the command's log time, and its random numbers are the same in every replica. It applies
    /// from a position in the log, once every pod of the class has been recreated with the hook. Default: no
    /// hook. See docs/how-to/deterministic.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deterministic: Option<Deterministic>,
    /// Headers added to every delivery, such as an API token. They replace a client's headers of the same names. With
    /// `replicate`, this requires `replicate.authorize`, because every admitted write gets these credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliver_headers: Option<DeliverHeaders>,
    /// Names of up to 32 pod volumes that hold only disposable data, such as caches or `/tmp`. A restarted
    /// application may find old content in them. Every other writable volume counts as application state. If
    /// such a volume outlives the pod and is not `snapshot.volume`, the pod is rejected at admission. If it
    /// outlives only the container (emptyDir), a rebuild evicts the pod instead of restarting the container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))
    )]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub scratch: Vec<String>,
    /// A state check that compares the files of `snapshot.volume` across agents: SQLite databases by schema and rows,
    /// and other files by content. `{}` turns it on. Use it instead of `stateCheck`. Default: no check. See
    /// docs/how-to/find-divergence.md#compare-files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_check: Option<VolumeCheck>,
}

impl Default for App {
    /// The defaults of the schema. `port` has none, and must be set.
    fn default() -> Self {
        Self {
            container: None,
            port: 0,
            health: None,
            overdue_after: default_overdue_after(),
            stream_idle_timeout: None,
            stream_timeout: None,
            max_attempts: default_max_attempts(),
            on_poison: OnPoison::default(),
            state_check: None,
            state_check_ignore: Vec::new(),
            on_divergence: None,
            deterministic: None,
            deliver_headers: None,
            scratch: Vec::new(),
            volume_check: None,
        }
    }
}

/// Policy for a poison command.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnPoison {
    /// Halt until an administrator intervenes.
    #[default]
    Halt,
    /// Skip the command automatically.
    Skip,
}

/// What to do when agents diverge. Report: only set the `Diverged` condition, and let an agent serve whose replay
/// differs from the history. Withdraw: also take each agent that a majority contradicts out of its Service, and all
/// but one in a tie. Rebuild: also evict each agent whose digest or state differs from that of a majority of its
/// class, so that it is rebuilt from the log. Default: Withdraw.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDivergence {
    /// Only report it.
    Report,
    /// Send the agents that may be wrong no requests.
    Withdraw,
    /// Rebuild the agents in the minority.
    Rebuild,
}

/// A periodic comparison of the agents' state.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StateCheck {
    /// Path to request, for example `/v1/data`. The response must have status 200, and a body that depends only on the
    /// applied commands. To compare files, use `volumeCheck`.
    #[schemars(length(min = 1, max = 1024))]
    // A stored engine may have the word `volume`. Refusing it would make some API servers refuse that engine's status.
    #[x_kube(validation = Rule::new("self.startsWith('/') || self == 'volume'").message("stateCheck.path must begin with /"))]
    pub path: String,
    /// Interval between checks. Commands wait while the state is read, so long checks are spaced further apart.
    /// Range: 1s to 24h. Default: 10s.
    #[serde(default = "default_state_check_interval")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("stateCheck.every must use the units ms, s, m or h, and be from 1s to 24h, for example 10s"))]
    pub every: Duration,
}

/// A periodic comparison of the agents' files.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeCheck {
    /// Interval between checks while the agent is idle. The files are also checked at each snapshot. Range: 1s to 24h.
    /// Default: 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("volumeCheck.every must use the units ms, s, m or h, and be from 1s to 24h, for example 10s"))]
    pub every: Option<Duration>,
    /// Also checks at that interval while commands arrive, unless the class has keys. Commands wait while the files
    /// are read, so long checks are spaced further apart. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_load: Option<bool>,
}

fn default_state_check_interval() -> Duration {
    time::Duration::from_secs(10).into()
}

fn default_max_attempts() -> i32 {
    8
}

fn default_overdue_after() -> Duration {
    time::Duration::from_secs(30).into()
}

/// Source of the headers added to every delivery.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliverHeaders {
    /// Secret in the engine's namespace. Each key is a header name, and its value is the header value.
    pub secret: SecretName,
}

/// An HTTP health check. A 2xx or 3xx response means healthy.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Path to request, for example `/health`. Must begin with `/`. A 2xx or 3xx response means healthy.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self.startsWith('/')").message("health.path must begin with /"))]
    pub path: String,
}

/// HTTP replication settings.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replicate {
    /// Rules that select the requests that change application state, 1 to 32. Matching requests become
    /// commands. Other writes are refused, except a POST if no rule names POST. Reads are proxied to the local
    /// application. Default: POST, PUT, PATCH and DELETE at every path. See
    /// docs/reference/http-api.md#which-requests-are-replicated.
    #[serde(default = "default_rules")]
    #[schemars(length(min = 1, max = 32))]
    pub rules: Vec<crate::engine::agents::Rule>, // full path: the derive imports its own `Rule`
    /// Up to 32 kinds of requests that only read, although their method is that of a write. They are proxied to the
    /// local application, unless they match a rule whose `pathPrefix` is at least as long.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub pass_through: Vec<PassThrough>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// Read consistency for requests that match no rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<Reads>,
    /// Service that the operator creates in front of this class's sidecars. Default: no Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
    /// Creates a NetworkPolicy that blocks the application's port from outside the pod, so that requests
    /// cannot bypass the log. Requires a network plugin that enforces policies. The policy allows all other
    /// ports, so it is not created if one of your own policies already selects the agents; the
    /// `IsolationMissing` condition reports this. Default: true, unless a network plugin's own kind of policy may select
    /// the agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolate: Option<bool>,
    /// Checks the client's credentials before a request is ordered. Set exactly one of `path` and `url`, which
    /// name a forward-auth endpoint, `jwt` and `anyone`. Default: every request is ordered. See
    /// docs/reference/http-api.md#authorization.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorize: Option<Authorize>,
    /// The largest body of a replicated request, for example `4Mi`. At most 16Mi. The topics' record limit and
    /// the default memory limit of new sidecars follow from it. Default: 1008Ki.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_body_size: Option<Quantity>,
    /// Whether a POST with a form body is ordered if its path matches any rule, whatever that rule's methods.
    /// Many frameworks let a `_method` field turn such a request into a PUT or DELETE. Set this to false if the
    /// application does not. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_forms: Option<bool>,
    /// Up to 16 request headers with credentials, such as `Cookie` or `Authorization`, that are stored with
    /// each command and delivered to the application. The log and its snapshots then hold these credentials.
    /// Headers that the sidecar always drops, and those in `authorize.identityHeaders`, cannot be listed.
    /// Default: a write with credentials is refused, unless `authorize` checks them or `dropHeaders` names them.
    /// See docs/reference/http-api.md#credentials.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub store_headers: Vec<String>,
    /// Up to 16 request headers, such as `Cookie`, that the application does not need for a write. They are removed
    /// from each command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub drop_headers: Vec<String>,
    /// Maximum number of commands with different keys that are applied at the same time. Set it if and only if
    /// a rule has a `key`. Changes are recorded in the log and apply from that position. Range: 1 to 1,024.
    /// Above 128, new sidecars get a higher memory limit. Default: one command at a time. See docs/how-to/concurrency.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub concurrency: Option<i32>,
    /// Makes a client's reads wait for its own last write, with a token in a cookie and a header. Default: false. See
    /// docs/reference/http-api.md#reading-your-own-writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_your_writes: Option<bool>,
}

// `Quantity` wraps a string, but does not implement `Eq`.
impl Eq for Replicate {}

impl Replicate {
    /// Whether `authorize` refuses any client.
    pub fn checks_clients(&self) -> bool {
        self.authorize.as_ref().is_some_and(|authorize| !authorize.anyone)
    }
}

/// The rules of a class that names none.
pub fn default_rules() -> Vec<Rule> {
    let methods = ["POST", "PUT", "PATCH", "DELETE"].map(str::to_owned).into();
    vec![Rule { methods, path_prefix: "/".into(), ..Rule::default() }]
}

/// Selects requests that only read, by method and path.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PassThrough {
    /// HTTP methods, 1 to 8.
    #[schemars(length(min = 1, max = 8), inner(length(min = 1, max = 20), pattern(r"^[A-Za-z][A-Za-z-]*$")))]
    pub methods: Vec<String>,
    /// Path prefix to match, as in `rules`.
    #[schemars(length(min = 1, max = 1024), pattern(r"^/[^?#]*$"))]
    pub path_prefix: String,
}

/// Selects requests that become commands, by method and path.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.compact) || !self.compact || self.methods.exists(m, m.matches('^(?i)put$'))")
    .message("compact applies only to PUT requests. Add PUT to the rule's methods, or remove compact."))]
pub struct Rule {
    /// HTTP methods to match, for example PUT. Case is ignored. 1 to 8 entries.
    #[schemars(length(min = 1, max = 8), inner(length(min = 1, max = 20), pattern(r"^[A-Za-z][A-Za-z-]*$")))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub methods: Vec<String>,
    /// Path prefix to match. It must end at a name boundary: `/v1` matches `/v1/x` and `/v1.json`, but not
    /// `/v1x`. Must begin with `/` and have no query or fragment. A segment such as `*`, `:id` or `{id}` matches
    /// any one segment, and `**` matches the rest of the path.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self.startsWith('/') && !self.contains('?') && !self.contains('#')")
        .message("pathPrefix must begin with / and must not contain ? or #, for example /v1/"),
        validation = Rule::new("!self.contains('|') && !self.contains('[') && !self.contains('\\\\')")
        .message("pathPrefix is not a regular expression. Write one rule for each alternative, and use * for a variable segment, for example /v1/*/items"))]
    pub path_prefix: String,
    /// Declares that matching requests are safe to deliver twice, even if the first delivery takes effect late,
    /// after subsequent requests. When a delivery is in doubt, the sidecar then retries it instead of
    /// restarting and rebuilding the application. Changes are recorded in the log and apply from that position.
    /// Default: false. See docs/guarantees.md#idempotent-commands.
    #[serde(default)]
    pub idempotent: bool,
    /// Declares that a successful PUT replaces its resource and that unrelated paths are independent. Snapshots
    /// then drop a PUT that a later one has overwritten, if only such PUTs lie between the two. Requires PUT in
    /// `methods`, and cannot be combined with the class's `snapshot`. Has no effect without `spec.snapshots`.
    /// Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compact: bool,
    /// Statuses that are ordinary results of matching requests, such as 429 for an exhausted quota. By default,
    /// 408, 429 and 503 are retried, and later commands wait. Every agent must return such a status for the same
    /// commands. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(range(min = 400, max = 599)))]
    pub final_statuses: Vec<i32>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// Overrides the class's `digest` for matching requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// Up to 32 JSON pointers to fields of the response that the digest leaves out, such as `/elapsed`. A segment `*`
    /// matches every member or element. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 256), pattern(r"^/")))]
    pub digest_ignore: Vec<String>,
    /// Up to 16 kinds of matching requests that only read, and are proxied instead of ordered. A request that
    /// cannot be parsed or is ambiguous is ordered. See docs/reference/http-api.md#exceptions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub except: Vec<Exception>,
    /// Up to 16 values that are put into the JSON body of a matching request before it is ordered. Each needs
    /// either `generate` or `upstream`. See docs/how-to/upstreams.md#enrich-requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub enrich: Vec<Enrichment>,
    /// Declares that matching requests with different keys share no state, not even a counter, and says where
    /// the key is. Requires `concurrency`. Each wildcard in `pathPrefix` must stand for one whole segment. The
    /// first matching rule decides. Changes are recorded in the log and apply from that position. Default: no
    /// key, so each matching request runs alone. See docs/reference/keys.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<RuleKey>,
    /// A matching request cancels its caller's earlier unfinished commands with its key, and is then delivered as
    /// usual. Their calls to models end, and their later calls are refused. Requires `key`, and takes effect at
    /// protocol level 23. Default: false. See docs/how-to/stop.md.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancels: bool,
    /// With `cancels`, the request also cancels the commands of other callers. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancels_any_caller: bool,
    /// Cancels a matching request's command if its client disconnects, and does not retry within this time. At most
    /// 1h. Takes effect at protocol level 23. Default: the command goes on.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) <= duration('1h')")
        .message("cancelOnDisconnect must use the units ms, s, m or h, and be at most 1h, for example 5s"))]
    pub cancel_on_disconnect: Option<Duration>,
}

/// The part of a request that has its key.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleKey {
    /// Number of a path segment: 2 selects ID in `/threads/ID`. Range: 1 to 32. Set exactly one of `segment`, `header`
    /// and `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 32))]
    pub segment: Option<i32>,
    /// Name of a request header, such as `Mcp-Session-Id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub header: Option<String>,
    /// JSON pointer to a string or number in the request's body, such as `/thread_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), pattern(r"^/"))]
    pub json: Option<String>,
}

/// Exempts requests from a rule, by the value of a header or of a field in a JSON body.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exception {
    /// Name of a request header. Set exactly one of `header` and `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub header: Option<String>,
    /// JSON pointer to a string in the request's body, such as `/method`. Set exactly one of `header` and `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), pattern(r"^/"))]
    pub json: Option<String>,
    /// The values that exempt a request, 1 to 64.
    #[serde(rename = "in")]
    #[schemars(length(min = 1, max = 64), inner(length(max = 256)))]
    pub values: Vec<String>,
}

/// Read consistency for requests that match no rule. Acknowledged: the read reflects every write whose response
/// had ended before it began, and gets 503 without a quorum. Local: proxied immediately, so the response may be
/// stale. Barrier: also waits for commands that are still running, so the read is linearizable. Clients can
/// override this with the `Decree-Read` header. Default: Acknowledged.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reads {
    /// Wait until the local application has every acknowledged write.
    Acknowledged,
    /// Read from the local application immediately. Fast, but possibly stale.
    Local,
    /// Wait until everything ordered before the request is applied locally. Linearizable.
    Barrier,
}

/// A Service in front of the agents' sidecars.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Name of the Service, in the engine's namespace. Must be unique across classes.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Port of the Service. Default: 80.
    #[serde(default = "default_service_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
}

fn default_service_port() -> i32 {
    80
}

/// The application's command endpoint.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Apply {
    /// Path that receives each command as a POST. Must begin with `/`.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("self.startsWith('/')").message("apply.path must begin with /"))]
    pub path: String,
    /// Declares that commands are safe to deliver twice, even if the first delivery takes effect late, after
    /// subsequent commands. When a delivery is in doubt, the sidecar then retries it instead of restarting
    /// and rebuilding the application. Changes are recorded in the log and apply from that position. Default:
    /// false.
    #[serde(default)]
    pub idempotent: bool,
    /// Statuses that are ordinary results of a command, such as 429 for an exhausted quota. By default, 408, 429
    /// and 5xx are retried, and later commands wait. Every agent must return such a status for the same commands.
    /// Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(range(min = 400, max = 599)))]
    pub final_statuses: Vec<i32>,
    /// Delivers commands as CloudEvents batches. The endpoint then always receives a JSON array of events, and
    /// responds with an array that has one outcome for each. Changes apply to new pods. Default: one command for
    /// each request, in binary mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<Batch>,
    /// Maximum number of commands that are applied at the same time. It declares that commands with different values
    /// of the CloudEvents attribute `partitionkey` share no state. A command without one runs alone. Cannot be combined
    /// with `batch`. Changes are recorded in the log and apply from that position. Range: 1 to 1,024. Above 128, new
    /// sidecars get a higher memory limit. Default: one command at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub concurrency: Option<i32>,
    /// Up to 16 values that are put into the JSON payload of each command that this class proposes over HTTP, before it
    /// is ordered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub enrich: Vec<Enrichment>,
    /// Like `replicate.isolate`: creates a NetworkPolicy that blocks `app.port` from outside the pod, so that only the
    /// sidecar can deliver commands. The application must serve its clients on another port. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolate: bool,
}

/// Limits on a batch. The sidecar never waits for one to fill.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Batch {
    /// Maximum number of commands in one request. Range: 1 to 500. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 500))]
    pub max_commands: Option<i32>,
    /// Maximum total size of the payloads in one request before encoding, for example `64Ki`. A larger command
    /// is delivered alone. At most 1Mi. Default: 256Ki.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<Quantity>,
}

// `Quantity` is a string, but does not derive `Eq`.
impl Eq for Batch {}

/// The part of each response that is compared across agents: Outcome (status code and body), Status (status
/// code only) or None (no comparison). A rule's value overrides the class's `digest` for matching requests.
/// Changes are recorded in the log and apply from that position.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Digest {
    /// Status code and body.
    #[default]
    Outcome,
    /// Status code only. For applications whose bodies contain a pod name or a timestamp.
    Status,
    /// Agents are not compared.
    None,
}
