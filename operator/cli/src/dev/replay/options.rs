//! The command line of `decree replay`.

use std::ffi::OsString;
use std::path::PathBuf;

use decree_sidecar::backup::Summary;
use decree_wire::hook::Runtime;
use decree_wire::key::KeySource;

use crate::dev::options::{
    Digest, Header, Named, Options as DevOptions, Rule, SigningScope, parse_concurrency, parse_key,
    parse_pointer, parse_rule,
};
use crate::dev::program::Program;

/// For an export without a spec. In a replay, rules only say which commands `--digest-ignore` and `--key` apply to.
const DEFAULT_RULE: &str = "POST,PUT,PATCH,DELETE /";
const AFTER_HELP: &str = "\
The commands get {port}, {dir}, {api} and {agent}, as with decree dev.

Exit status: 0 if nothing differs, 1 on a difference, 2 on an error, 130 after a signal.

Examples:
  decree replay policy.decree -- python new.py
  decree replay policy.decree --baseline 'python old.py' --queries reads.jsonl -- python new.py
  decree replay chat.decree --key segment:2 -- python app.py
  decree replay chat.decree --baseline 'python old.py' --upstream llm=http://127.0.0.1:8000/v1 -- python new.py";

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
pub(super) enum Format {
    #[default]
    Text,
    Json,
    Html,
}

/// Deliver an export's history to a program, and report which outcomes differ
///
/// See docs/how-to/backtest.md.
///
/// With `-o json`, the report has these fields:
///
/// - `against`: `recorded` or `baseline`.
/// - `snapshot`: the position of the snapshot after which the replay began, or `null`.
/// - `commands` and `queries`: how many were replayed and sent.
/// - `unrecorded`: the number of commands without a recorded status.
/// - `excluded`: the number of commands that were not delivered, or have `digest: None`.
/// - `calls`: with `--upstream`, the number of calls made by the `program` and by the `baseline`.
/// - `differences`: the number of commands and queries that differ.
/// - `first`: the first difference, or `null`. It has a `position` or a `query`, and the `request`. It also has
///   either `expected`, `actual` and `fields`, or an `error`.
/// - `failure`: like `first`, for a crash, halt, timeout or call limit that ended the replay.
/// - `keys`: only in a check of keys. Its `reordered` counts the commands that a later one overtook. Its `swap`
///   is `null`, or has the `earlier` and the `later` command that best explain the first difference, each with
///   its `position` and `request`.
/// - `counts`: objects with `route`, `kind` and `count`, the most frequent first. After 1,000 of them, further
///   routes count as `(other)`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = AFTER_HELP)]
#[command(group = clap::ArgGroup::new("reference").args(["baseline", "key", "concurrency"]).multiple(true))]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// An export from decree export, or - for standard input
    pub(super) file: PathBuf,
    /// Compare statuses and bodies with this command line's, instead of with the recorded statuses
    ///
    /// It is split by a shell's quoting rules, but nothing is expanded.
    #[arg(long, value_name = "COMMAND")]
    pub(super) baseline: Option<Program>,
    /// Check this key, by comparing a reordered replay with a serial one: segment:2, header:NAME or json:/pointer
    #[arg(long, value_name = "SOURCE", value_parser = parse_key)]
    pub(super) key: Option<KeySource>,
    /// Reorder up to this many commands at once. Without --key, it checks the class's own keys [default with --key: 64]
    #[arg(long, value_name = "N", value_parser = parse_concurrency)]
    pub(super) concurrency: Option<u32>,
    /// Afterward, send the requests in this JSON Lines file to both programs, and compare the responses
    ///
    /// The file must not be empty. See docs/reference/cli-usage.md#requests-in-json-lines.
    #[arg(long, value_name = "FILE", requires = "reference")]
    pub(super) queries: Option<PathBuf>,
    /// Manifests with a DecisionEngine and its Secrets, in place of the export's description
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["replicate", "digest"])]
    pub(super) filename: Vec<PathBuf>,
    /// The engine to use, if the manifests have several
    #[arg(long, value_name = "NAME", requires = "filename")]
    pub(super) engine: Option<String>,
    /// The class that the programs run, if there are several
    #[arg(long, value_name = "NAME")]
    pub(super) class: Option<String>,
    /// Replace the class's rules: 'PUT,DELETE /v1/'. Repeat it for several
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) replicate: Vec<Rule>,
    /// Compare at most this much of each response
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) digest: Option<Digest>,
    /// Do not compare this JSON field of responses: /elapsed. Repeat it for several
    #[arg(long, value_name = "POINTER", value_parser = parse_pointer)]
    pub(super) digest_ignore: Vec<String>,
    /// Load the hook that gives each command its original clock and random numbers: python, node or java
    #[arg(long, value_name = "RUNTIME")]
    pub(super) deterministic: Option<Runtime>,
    /// Send this upstream's calls that have no record to this URL. Repeat it for several. Without it, nothing is called
    ///
    /// A service that has no upstream is named after its host and port, such as api-openai-com.
    #[arg(long, value_name = "NAME=URL")]
    pub(super) upstream: Vec<Named<String>>,
    /// Add a header to those calls, with values from the environment: 'llm=Authorization: Bearer $KEY'. Repeat it for
    /// several
    #[arg(long, value_name = "NAME=HEADER", requires = "upstream")]
    pub(super) upstream_header: Vec<Named<Header>>,
    /// Make those calls through $HTTPS_PROXY, unless $NO_PROXY exempts them. Repeat it for several
    #[arg(long, value_name = "NAME", requires = "upstream")]
    pub(super) upstream_proxy: Vec<String>,
    /// Sign those calls with the credentials in the AWS_* variables: llm=bedrock/us-east-1. Repeat it for several
    #[arg(long, value_name = "NAME=SERVICE/REGION", requires = "upstream")]
    pub(super) upstream_sigv4: Vec<Named<SigningScope>>,
    /// Stop when the program needs more of those calls than this. The baseline may make as many
    #[arg(long, value_name = "N", default_value_t = 100, requires = "upstream")]
    pub(super) max_calls: u64,
    /// Let the programs write to this file or directory outside {dir}, because it holds no state. Repeat it for several
    #[arg(long, value_name = "PATH")]
    pub(super) allow_shared: Vec<PathBuf>,
    /// How long a program may take to open its port
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) start_timeout: u64,
    /// How long a program may take for one command or query, including retries
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) command_timeout: u64,
    /// Show the output of the programs and the sidecars, on standard error
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// Output format
    ///
    /// The HTML report is a single file. It has an example for each row of the table of differences, up to 20.
    #[arg(short, long, value_enum, default_value_t = Format::Text, value_name = "FORMAT")]
    pub(super) output: Format,
    /// The program's command line
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
}

impl Options {
    pub(super) fn checks_keys(&self) -> bool {
        self.key.is_some() || self.concurrency.is_some()
    }

    /// A check of keys needs bodies, so it defaults to the program itself.
    pub(super) fn baseline(&self) -> Option<Program> {
        self.baseline.clone().or_else(|| self.checks_keys().then(|| Program(self.command.clone())))
    }

    /// Whether a difference can come from the code.
    pub(super) fn compares_versions(&self) -> bool {
        self.baseline.is_some()
    }

    /// The equivalent options of `decree dev`, without a state directory.
    pub(super) fn for_local_run(&self, export: &Summary) -> DevOptions {
        let mut local = DevOptions::for_one_agent();
        local.filename.clone_from(&self.filename);
        local.engine.clone_from(&self.engine);
        local.class.clone_from(&self.class);
        local.replicate.clone_from(&self.replicate);
        local.fields.digest_ignore.clone_from(&self.digest_ignore);
        local.fields.upstream.clone_from(&self.upstream);
        local.fields.upstream_header.clone_from(&self.upstream_header);
        local.fields.upstream_proxy.clone_from(&self.upstream_proxy);
        local.fields.upstream_sigv4.clone_from(&self.upstream_sigv4);
        local.command.clone_from(&self.command);
        local.fields.key.clone_from(&self.key);
        local.fields.concurrency = self.concurrency;
        local.fields.digest = self.digest;
        local.fields.deterministic = self.deterministic;
        local.allow_shared.clone_from(&self.allow_shared);
        local.start_timeout = self.start_timeout;
        local.verbose = self.verbose;
        if self.filename.is_empty() && self.replicate.is_empty() && export.spec.is_none() {
            local.replicate.extend(parse_rule(DEFAULT_RULE));
        }
        local
    }
}
