//! The command line of `decree dev`.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use decree_crds::engine::agents::Exception;
use decree_wire::digest_ignore::is_pointer;
use decree_wire::document::capture::CREDENTIAL_HEADERS;
use decree_wire::file_state::{VOLUME, exclusion_error};
use decree_wire::hook::Runtime;
use decree_wire::hook::direct::is_address;
use decree_wire::hook::route::Prefix;
use decree_wire::key::{KeySource, MAX_CONCURRENCY};
use http::HeaderName;
use http::uri::PathAndQuery;
use serde::{Deserialize, Serialize};

use super::program::Program;

const DEFAULT_AGENTS: u8 = 3;
const MAX_AGENTS: u8 = 9;
const DEFAULT_LISTEN: &str = "127.0.0.1:8080";
const AFTER_HELP: &str = "\
Each copy of COMMAND gets these values, as placeholders in its arguments and as environment variables:
  {port}   $PORT          The port on which it must listen, on localhost
  {dir}    $DECREE_DIR    A directory for its files, reset at every start
  {api}    $DECREE_API    HOST:PORT of its sidecar's local API
  {agent}  $DECREE_AGENT  Its name, such as agent-0

Examples:
  decree dev -- flask run --port '{port}'
  decree dev --state-in-dir -- env 'DATABASE={dir}/shop.db' node app.js
  decree dev --replicate 'PUT,PATCH,DELETE /v1/' -- opa run --server --addr '127.0.0.1:{port}'
  decree dev --pass-through 'POST /search' -- python app.py
  decree dev -f engine.yaml -- python app.py
  decree dev --from policy.decree -- python app.py
  decree dev -f engine.yaml --run 'rules=python rules.py' --run 'learner=python learner.py'
  decree dev --allow-direct reference-db:5432 -- python agent.py";

/// Run copies of an application on this machine and keep them in sync
///
/// Each copy runs beside a real sidecar, on random loopback ports from 20000 to 31999. It also serves the web
/// page of `decree ui`. See docs/reference/dev.md.
///
/// Many flags set a field of the engine. With `-f`, they add to the manifest's lists and replace its other
/// values. `--replicate` and `--digest` cannot be combined with `-f`.
///
/// In a new state directory, `replicate.readYourWrites` is on unless the manifest sets it.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = AFTER_HELP, group = clap::ArgGroup::new("source").args(["filename", "from"]).multiple(true))]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// Requests that change state, as methods and a path prefix: 'PUT,DELETE /v1/'. Repeat it for several rules
    /// [default without manifests: 'POST,PUT,PATCH,DELETE /']
    ///
    /// Sets `replicate.rules`.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) replicate: Vec<Rule>,
    /// Manifests with a DecisionEngine and its Secrets: a file, a directory, or - for standard input
    ///
    /// Repeat it for several. They are read as by `decree validate`.
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["replicate", "digest"])]
    pub(super) filename: Vec<PathBuf>,
    /// Start from this export. Without manifests, the classes are those that it describes
    #[arg(long, value_name = "FILE")]
    pub(super) from: Option<PathBuf>,
    /// Let a log that started from an export send events to HTTP endpoints, permanently
    #[arg(long)]
    pub(super) resume_subscriptions: bool,
    /// The engine to run, if the manifests have several
    #[arg(long, value_name = "NAME", conflicts_with = "replicate")]
    pub(super) engine: Option<String>,
    /// Run this class with this command line, in place of COMMAND. Repeat it for several classes on one log
    #[arg(long, value_name = "CLASS=COMMAND", requires = "source", conflicts_with_all = ["replicate", "command"])]
    pub(super) run: Vec<Named<Program>>,
    /// The class that COMMAND runs, if the engine has several. With --run, the class whose fields the flags set
    #[arg(long, value_name = "NAME")]
    pub(super) class: Option<String>,
    #[command(flatten)]
    pub(super) fields: SpecFlags,
    /// The application's whole state is in {dir}. Snapshots then copy those files, and the copies' files are
    /// compared
    ///
    /// Sets `spec.snapshots` and `snapshot.volume`.
    #[arg(long)]
    pub(super) state_in_dir: bool,
    /// Without manifests, do not load the hook for the command's runtime
    #[arg(long, conflicts_with_all = ["deterministic", "source"])]
    pub(super) no_hook: bool,
    /// Do not check keys by delaying and reordering commands in the last copy. Use it for benchmarks
    #[arg(long)]
    pub(super) no_reorder: bool,
    /// Repeat each read on all copies at one position, and compare the responses
    ///
    /// Needs a class with `replicate`, and two agents.
    #[arg(long)]
    pub(super) compare_reads: bool,
    /// At Ctrl-C, rebuild one copy by a replay, with other timing and from a snapshot, and fail if it differs
    ///
    /// SIGTERM starts the check too. Needs two agents in each class. State checks then run every second. See
    /// docs/how-to/find-divergence.md#check-a-replay.
    #[arg(long)]
    pub(super) check_replay: bool,
    /// Let the copies share this file or directory, because it holds no state or no command changes it. Repeat it for several
    #[arg(long, value_name = "PATH")]
    pub(super) allow_shared: Vec<PathBuf>,
    /// Start one copy of a program as this upstream. It must listen on {port}. Repeat it for several
    #[arg(long, value_name = "NAME=COMMAND")]
    pub(super) run_upstream: Vec<Named<Program>>,
    /// The number of copies, from 1 to 9, of every class or of one [default: 3]
    #[arg(long, value_name = "[CLASS=]N", value_parser = parse_agents)]
    agents: Vec<ForClass<u8>>,
    /// The address for clients, as HOST:PORT or PORT. Further classes get the following ports [default:
    /// 127.0.0.1:8080]
    ///
    /// The port 0 picks a free one.
    #[arg(long, value_name = "[CLASS=]ADDRESS")]
    listen: Vec<ForClass<String>>,
    /// Where the log is kept across runs
    ///
    /// The directory must be new, empty or from an earlier run.
    #[arg(long, value_name = "DIR", default_value = ".decree")]
    pub(super) state_dir: PathBuf,
    /// Delete the log of earlier runs
    #[arg(long)]
    pub(super) reset: bool,
    /// If the code has changed, apply the log again with it, and accept what differs
    ///
    /// Earlier results can change. A class that has saved a snapshot of its state hands that over instead. See
    /// docs/reference/dev.md#change-the-code.
    #[arg(long, conflicts_with = "reset")]
    pub(super) replay: bool,
    /// What to do whenever changed code would replay the log. Later runs remember it [default: ask]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(super) on_code_change: Option<OnCodeChange>,
    /// Skip the poison command at this position, permanently. Refused if an agent has applied it
    #[arg(long, value_name = "POSITION", conflicts_with = "reset")]
    pub(super) skip: Vec<u64>,
    /// Accept that a replay differs from the recorded history up to this position, permanently
    ///
    /// It also lets changed code replay. For details, run `decree reason HistoryMismatch`.
    #[arg(long, value_name = "POSITION", conflicts_with = "reset")]
    pub(super) accept_replay: Option<u64>,
    /// How long a program may take to open its port
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) start_timeout: u64,
    /// Also show the sidecars' logs
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// The application's command line
    #[arg(required_unless_present = "run", trailing_var_arg = true)]
    pub(super) command: Vec<OsString>,
}

impl Options {
    /// Whether only the command line describes the engine, and turns on a hook.
    pub(super) fn stores_usual_credentials(&self) -> bool {
        self.filename.is_empty() && self.from.is_none() && self.fields.deterministic.is_some()
    }

    /// Drops the flags that concern only the log and the code as they were at the start.
    pub(super) fn forget_one_time_flags(&mut self) {
        self.reset = false;
        self.replay = false;
        self.on_code_change = None;
        self.accept_replay = None;
        self.skip.clear();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(super) enum OnCodeChange {
    /// Ask, or stop if there is no terminal
    Ask,
    /// As `--reset`
    Reset,
    /// As `--replay`
    Replay,
}

/// The flags that stand for fields of an engine. `decree init` takes them too.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct SpecFlags {
    /// Without manifests, what to compare between the copies' responses [default: Outcome]
    ///
    /// Sets `digest`.
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) digest: Option<Digest>,
    /// Give each command the same clock and random numbers in every copy: python, node or java [default in
    /// decree dev without manifests: the command's runtime]
    ///
    /// Sets `app.deterministic`. Running Java needs a JDK or the hook's jar. See
    /// docs/how-to/hook-java.md#the-jar.
    #[arg(long, value_name = "RUNTIME")]
    pub(super) deterministic: Option<Runtime>,
    /// Store this header with each command, although it holds credentials: Cookie. Repeat it for several
    ///
    /// Sets `replicate.storeHeaders`. With a hook and without manifests, `decree dev` stores the usual ones.
    #[arg(long, value_name = "NAME", value_parser = parse_header)]
    pub(super) store_header: Vec<String>,
    /// Remove this header from each command, because the application does not need it: Cookie. Repeat it for several
    ///
    /// Sets `replicate.dropHeaders`.
    #[arg(long, value_name = "NAME", value_parser = parse_header)]
    pub(super) drop_header: Vec<String>,
    /// Requests that only read, although their method is that of a write: 'POST /search'. Repeat it for several
    ///
    /// Sets `replicate.passThrough`.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) pass_through: Vec<Rule>,
    /// Do not compare this JSON field of responses: /elapsed. Repeat it for several
    ///
    /// Sets every rule's `digestIgnore`.
    #[arg(long, value_name = "POINTER", value_parser = parse_pointer)]
    pub(super) digest_ignore: Vec<String>,
    /// Requests that match a rule but only read, by a JSON field or a header: '/method=tools/list,ping' or
    /// 'X-Mode=read'. Repeat it for several
    ///
    /// Sets every rule's `except`.
    #[arg(long, value_name = "FIELD=VALUES", value_parser = parse_exception)]
    pub(super) except: Vec<Exception>,
    /// Apply commands with different keys at the same time: segment:2, header:NAME or json:/pointer
    ///
    /// Sets every rule's `key`. See docs/reference/keys.md.
    #[arg(long, value_name = "SOURCE", value_parser = parse_key)]
    pub(super) key: Option<KeySource>,
    /// The most commands with different keys that run at once [default with --key: 64]
    ///
    /// Sets `concurrency`. Without this flag, a class that has a value keeps it.
    #[arg(long, value_name = "N", value_parser = parse_concurrency)]
    pub(super) concurrency: Option<u32>,
    /// Requests that cancel their caller's earlier commands with the same key: 'POST /stop/'. Repeat it for several
    ///
    /// Adds a rule with `cancels: true`. Needs --key. See docs/how-to/stop.md.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) cancel: Vec<Rule>,
    /// Cancel a command whose client disconnects, and does not retry within this time: 5s
    ///
    /// Sets every rule's `cancelOnDisconnect`.
    #[arg(long, value_name = "DURATION")]
    pub(super) cancel_on_disconnect: Option<String>,
    /// Compare the copies' responses to a GET of this path, which should return the whole state. The word
    /// volume compares their files instead [default with snapshot.volume]
    ///
    /// Sets `app.stateCheck` or `app.volumeCheck`, with a check every second, or less often if checks are slow.
    /// The default does not apply to a state directory of 0.4.0 or earlier.
    #[arg(long, value_name = "PATH", value_parser = parse_path)]
    pub(super) state_check: Option<String>,
    /// Leave this JSON field, file, table or column out of the state check: '/runs/*/duration', '/*.log' or
    /// /shop.db/users/last_seen. Repeat it for several
    ///
    /// Sets `app.stateCheckIgnore`.
    #[arg(long, value_name = "POINTER", value_parser = parse_pointer)]
    pub(super) state_check_ignore: Vec<String>,
    /// Leave this file or directory out of snapshots and the comparison of files, so that a restored copy lacks
    /// it: '/*.log' or /cache. Repeat it for several
    ///
    /// Sets `snapshot.volume.exclude`.
    #[arg(long, value_name = "PATH", value_parser = parse_exclusion)]
    pub(super) snapshot_exclude: Vec<String>,
    /// Copy SQLite databases in WAL mode without a pause. No command may depend on a checkpoint
    ///
    /// Sets `snapshot.volume.pinSqlite`. In `decree dev`, one copy pins its databases at any size, so that such a
    /// command differs.
    #[arg(long)]
    pub(super) pin_sqlite: bool,
    /// Hand the state over at every start, and not only if the code has changed. Needs snapshot.http or
    /// snapshot.volume
    ///
    /// Sets `rollout.strategy: Handover`. On a cluster, even a `rollout restart` then pauses writes.
    #[arg(long)]
    pub(super) handover: bool,
    /// Let one copy make the first start, and the others restore its state. That is the default of a new log, so this
    /// only overrides a manifest's EachPod. Needs snapshot.http or snapshot.volume
    ///
    /// Sets `rollout.initialState: FirstPod`.
    #[arg(long)]
    pub(super) first_pod: bool,
    /// Let commands reach this address directly, in any protocol. Every copy and every replay repeats such a call, so
    /// use it only for those that change nothing. Repeat it for several
    ///
    /// Sets `app.deterministic.allowDirect` in every class that has a hook. It also lets the copies share a database server.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    pub(super) allow_direct: Vec<String>,
    /// Add an upstream, or replace its URL. Repeat it for several
    #[arg(long, value_name = "NAME=URL")]
    pub(super) upstream: Vec<Named<String>>,
    /// Record the calls under this URL or to this upstream, so that one copy makes each and all get its response.
    /// Repeat it for several
    ///
    /// A name sets that upstream's `record`. The hook records HTTP calls without this flag, so a URL only adds an
    /// upstream that is named after the host, such as api-openai-com, with `matchUrl`, `record`, `stream`,
    /// `useProxy` and a timeout of 10 minutes. See docs/how-to/upstreams.md#add-settings-for-a-service.
    #[arg(long, value_name = "URL|NAME", value_parser = parse_recorded)]
    pub(super) record: Vec<Recorded>,
    /// Pass this recorded upstream's events and JSON lines on as they arrive. Repeat it for several
    ///
    /// Sets the upstream's `stream`.
    #[arg(long, value_name = "NAME")]
    pub(super) stream: Vec<String>,
    /// Add a header to an upstream's calls, with values from the environment: 'llm=Authorization: Bearer $KEY'.
    /// Repeat it for several
    ///
    /// Sets the upstream's `headers`.
    #[arg(long, value_name = "NAME=HEADER")]
    pub(super) upstream_header: Vec<Named<Header>>,
    /// Reach this upstream through $HTTPS_PROXY, unless $NO_PROXY exempts it. Repeat it for several
    ///
    /// Sets the upstream's `useProxy`.
    #[arg(long, value_name = "NAME")]
    pub(super) upstream_proxy: Vec<String>,
    /// Sign an upstream's calls with the credentials in the AWS_* variables: llm=bedrock/us-east-1. Repeat it
    /// for several
    ///
    /// Sets the upstream's `sigv4`. The variables must hold an access key.
    #[arg(long, value_name = "NAME=SERVICE/REGION")]
    pub(super) upstream_sigv4: Vec<Named<SigningScope>>,
}

impl SpecFlags {
    /// Stores the usual credentials, except those that are dropped or `withheld`. The hook makes that safe, because the
    /// application then checks their expiry at log time.
    pub(crate) fn store_usual_credentials(&mut self, withheld: &[&str]) {
        for usual in CREDENTIAL_HEADERS.into_iter().filter(|usual| !withheld.contains(usual)) {
            if !self.store_header.iter().chain(&self.drop_header).any(|name| name.eq_ignore_ascii_case(usual))
            {
                self.store_header.push(usual.into());
            }
        }
    }
}

/// The value of `--record`.
#[derive(Clone, Debug)]
pub(super) enum Recorded {
    Name(String),
    Url(Prefix),
}

/// `NAME=VALUE`.
#[derive(Clone, Debug)]
pub(super) struct Named<T> {
    pub(super) name: String,
    pub(super) value: T,
}

impl<T: FromStr<Err: Display>> FromStr for Named<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ForClass { class, value } = text.parse()?;
        Ok(Self { name: class.ok_or("expected a name and = in front of the value")?, value })
    }
}

/// `CLASS=VALUE`, or `VALUE` for every class.
#[derive(Clone, Debug)]
struct ForClass<T> {
    class: Option<String>,
    value: T,
}

impl<T: FromStr<Err: Display>> FromStr for ForClass<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| !name.is_empty() && !name.contains([' ', '/', ':']);
        let named = text.split_once('=').filter(|(name, _)| is_name(name));
        let value =
            named.map_or(text, |(_, value)| value).parse().map_err(|error: T::Err| error.to_string())?;
        Ok(Self { class: named.map(|(name, _)| name.into()), value })
    }
}

/// `NAME: VALUE`. The value may refer to environment variables.
#[derive(Clone, Debug)]
pub(super) struct Header {
    pub(super) name: String,
    pub(super) value: String,
}

impl FromStr for Header {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) = text.split_once(':').ok_or("expected a header, such as 'X-Api-Key: $KEY'")?;
        Ok(Self { name: parse_header(name)?, value: value.trim().into() })
    }
}

/// `SERVICE/REGION`, as in an upstream's `sigv4`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct SigningScope {
    service: String,
    region: String,
}

impl FromStr for SigningScope {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, region) =
            text.split_once('/').ok_or("expected a service and a region, such as bedrock/us-east-1")?;
        Ok(Self { service: service.into(), region: region.into() })
    }
}

/// A rule as in `replicate.rules`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rule {
    methods: Vec<String>,
    path_prefix: String,
}

#[derive(Clone, Copy, Debug, Serialize, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(super) enum Digest {
    /// The status code and the body
    Outcome,
    /// Only the status code
    Status,
    /// Nothing
    None,
}

pub(crate) fn parse_rule(text: &str) -> Result<Rule, String> {
    let (methods, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let methods = methods.split([',', ' ']).filter(|method| !method.is_empty());
    let rule =
        Rule { methods: methods.map(str::to_ascii_uppercase).collect(), path_prefix: path.trim().into() };
    if rule.methods.is_empty() || rule.path_prefix.is_empty() || rule.path_prefix.contains(' ') {
        return Err("expected methods and one path prefix in quotes, such as 'PUT,DELETE /v1/'".into());
    }
    Ok(rule)
}

fn parse_agents(text: &str) -> Result<ForClass<u8>, String> {
    let agents = text.parse::<ForClass<u8>>().ok().filter(|agents| (1..=MAX_AGENTS).contains(&agents.value));
    agents.ok_or(format!("expected a number from 1 to {MAX_AGENTS}"))
}

pub(super) fn parse_key(text: &str) -> Result<KeySource, &'static str> {
    match text.split_once(':') {
        Some(("segment", number)) => match number.parse::<u32>() {
            Ok(number @ 1..) => Ok(KeySource::Segment(number)),
            _ => Err("expected the number of a path segment: in /threads/ID, the ID is segment:2"),
        },
        Some(("header", name)) => parse_header(name).map(KeySource::Header),
        Some(("json", pointer)) if is_pointer(pointer) => Ok(KeySource::Json(pointer.into())),
        _ => Err("expected segment:NUMBER, header:NAME or json:/pointer"),
    }
}

pub(super) fn parse_concurrency(text: &str) -> Result<u32, String> {
    let limit = text.parse::<u32>().ok().filter(|limit| (1..=MAX_CONCURRENCY).contains(limit));
    limit.ok_or(format!("expected a number from 1 to {MAX_CONCURRENCY}"))
}

fn parse_recorded(text: &str) -> Result<Recorded, String> {
    // No upstream's name has any of these.
    if text.contains([':', '/', '.']) {
        text.parse().map(Recorded::Url).map_err(|error| format!("the URL {error}"))
    } else {
        Ok(Recorded::Name(text.into()))
    }
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    is_address(text).then(|| text.into()).ok_or("expected a host and a port, such as sts.amazonaws.com:443")
}

fn parse_header(text: &str) -> Result<String, &'static str> {
    text.parse::<HeaderName>().map(|_| text.into()).map_err(|_| "expected a header's name, such as Cookie")
}

pub(super) fn parse_pointer(text: &str) -> Result<String, &'static str> {
    is_pointer(text).then(|| text.into()).ok_or("expected a JSON pointer, such as /elapsed or '/rows/*/ms'")
}

fn parse_exclusion(text: &str) -> Result<String, String> {
    match exclusion_error(text) {
        Some(error) => Err(format!("the path {error}")),
        None => Ok(text.into()),
    }
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    let is_path = text.starts_with('/') && text.parse::<PathAndQuery>().is_ok();
    (is_path || text == VOLUME)
        .then(|| text.into())
        .ok_or("expected a path, such as /state, or the word volume")
}

fn parse_exception(text: &str) -> Result<Exception, &'static str> {
    const EXPECTED: &str =
        "expected a JSON pointer or a header's name, and values: '/method=tools/list,ping'";
    let (field, values) = text.split_once('=').ok_or(EXPECTED)?;
    let exception = Exception {
        values: values.split(',').map(|value| value.trim().to_owned()).collect(),
        json: parse_pointer(field).ok(),
        header: parse_header(field).ok(),
    };
    let has_field = exception.json.is_some() || exception.header.is_some();
    (has_field && !exception.values.contains(&String::new())).then_some(exception).ok_or(EXPECTED)
}

impl Options {
    /// Options with one agent and nothing else set, not even the flags' defaults.
    pub(super) fn for_one_agent() -> Self {
        Self { agents: vec![ForClass { class: None, value: 1 }], ..Self::default() }
    }

    pub(super) fn agents(&self, class: &str) -> u8 {
        last(&self.agents, Some(class)).or(last(&self.agents, None)).copied().unwrap_or(DEFAULT_AGENTS)
    }

    /// The front address of a class, which is at `index` among those that run.
    pub(super) fn listen(&self, class: &str, index: usize) -> String {
        if let Some(address) = last(&self.listen, Some(class)) {
            return address.clone();
        }
        let first = last(&self.listen, None).map_or(DEFAULT_LISTEN, String::as_str);
        let (host, port) = first.split_at(first.rfind(':').map_or(0, |colon| colon + 1));
        match port.parse::<u16>() {
            Ok(port @ 1..) => format!("{host}{}", usize::from(port) + index),
            _ => first.into(),
        }
    }

    /// The classes that `--class`, `--agents` and `--listen` name.
    pub(super) fn named_classes(&self) -> impl Iterator<Item = &String> {
        let agents = self.agents.iter().map(|flag| &flag.class);
        agents.chain(self.listen.iter().map(|flag| &flag.class)).chain([&self.class]).flatten()
    }

    pub(super) fn of(flags: &[&str]) -> Result<Self, clap::Error> {
        use clap::{Args, FromArgMatches};
        let command = Self::augment_args(clap::Command::new("dev").no_binary_name(true));
        Self::from_arg_matches(&command.try_get_matches_from(flags)?)
    }
}

fn last<'a, T>(flags: &'a [ForClass<T>], class: Option<&str>) -> Option<&'a T> {
    flags.iter().rfind(|flag| flag.class.as_deref() == class).map(|flag| &flag.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_for_one_class_overrides_the_one_for_all() {
        let options = |flags: &[&str]| Options::of(&[&["-f=x", "--run=a=app"], flags].concat()).unwrap();
        let given = options(&["--agents=b=1", "--agents=5", "--listen=[::1]:90", "--listen=c=70"]);
        assert_eq!([given.agents("a"), given.agents("b"), options(&["--agents=b=1"]).agents("a")], [5, 1, 3]);
        let addresses = [given.listen("a", 0), given.listen("b", 1), given.listen("c", 2)];
        assert_eq!(addresses, ["[::1]:90", "[::1]:91", "70"]);
        assert_eq!(
            [options(&[]).listen("b", 1), options(&["--listen=0"]).listen("b", 1)],
            ["127.0.0.1:8081", "0"]
        );
    }

    #[test]
    fn malformed_values_for_classes_and_upstreams_are_refused() {
        for flag in [
            "--run=app --port=1",
            "--run=b=",
            "--agents=0",
            "--agents=a=10",
            "--upstream=http://a/?b=c",
            "--upstream-header=a=value",
            "--upstream-sigv4=a=bedrock",
            "--record=api.openai.com",
            "--record=https://user:key@a",
            "--allow-direct=a",
            "--allow-direct=https://a:443",
            "another-command",
        ] {
            assert!(Options::of(&["-f=x", "--run=a=app", flag]).is_err(), "{flag}");
        }
    }

    #[test]
    fn a_rule_has_methods_and_one_prefix() {
        let rule = Rule { methods: vec!["PUT".into(), "DELETE".into()], path_prefix: "/v1/".into() };
        for text in ["PUT,DELETE /v1/", " put, delete  /v1/ ", "PUT DELETE /v1/"] {
            assert_eq!(parse_rule(text).as_ref(), Ok(&rule), "{text}");
        }
        for text in ["", "PUT", "/v1/", "PUT v1", "PUT /a /b"] {
            assert!(parse_rule(text).is_err(), "{text}");
        }
    }
}
