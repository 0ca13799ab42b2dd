//! The command line of `decree dev`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Result, anyhow};
use decree_crds::engine::agents::Exception;
use decree_wire::digest_ignore::is_pointer;
use decree_wire::hook::Runtime;
use http::HeaderName;
use http::uri::PathAndQuery;
use serde::Serialize;

const AFTER_HELP: &str = "\
Each copy of COMMAND gets these values, as placeholders in its arguments and as environment variables:
  {port}   $PORT          The port on which it must listen, on localhost
  {dir}    $DECREE_DIR    A directory for its files, reset at every start
  {api}    $DECREE_API    HOST:PORT of its sidecar's local API
  {agent}  $DECREE_AGENT  Its name, such as agent-0

Examples:
  decree dev --replicate 'PUT,PATCH,DELETE /v1/' -- opa run --server --addr '127.0.0.1:{port}'
  decree dev --replicate 'POST /' --deterministic python -- python app.py
  decree dev -f engine.yaml -- python app.py";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// Requests that change state, as methods and a path prefix: 'PUT,DELETE /v1/'. Repeat it for several rules
    #[arg(long, value_name = "RULE", value_parser = parse_rule, required_unless_present = "filename")]
    pub(super) replicate: Vec<Rule>,
    /// With --replicate, what to compare between the copies' responses [default: Outcome]
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) digest: Option<Digest>,
    /// Manifests with a DecisionEngine and its Secrets: a file, a directory, or - for standard input
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["replicate", "digest"])]
    pub(super) filename: Vec<PathBuf>,
    /// The engine to run, if the manifests have several
    #[arg(long, value_name = "NAME", conflicts_with = "replicate")]
    pub(super) engine: Option<String>,
    /// The agent class to run, if the engine has several
    #[arg(long, value_name = "NAME", conflicts_with = "replicate")]
    pub(super) class: Option<String>,
    /// Give each command the same clock and random numbers in every copy: python or node
    #[arg(long, value_name = "RUNTIME")]
    pub(super) deterministic: Option<Runtime>,
    /// Store this header with each command, although it holds credentials: Cookie. Repeat it for several
    #[arg(long, value_name = "NAME", value_parser = parse_header)]
    pub(super) store_header: Vec<String>,
    /// Do not compare this JSON field of responses: /elapsed. Repeat it for several
    #[arg(long, value_name = "POINTER", value_parser = parse_pointer)]
    pub(super) digest_ignore: Vec<String>,
    /// Requests that match a rule but only read, by a JSON field or a header: '/method=tools/list,ping' or
    /// 'X-Mode=read'. Repeat it for several
    #[arg(long, value_name = "FIELD=VALUES", value_parser = parse_exception)]
    pub(super) except: Vec<Exception>,
    /// Compare the copies' responses to a GET of this path every second. It should return the whole state
    #[arg(long, value_name = "PATH", value_parser = parse_path)]
    pub(super) state_check: Option<String>,
    /// Repeat each read on all copies at one position, and compare the responses
    #[arg(long)]
    pub(super) compare_reads: bool,
    /// The number of copies
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(super) agents: u8,
    /// The address for clients, as HOST:PORT or PORT
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8080")]
    pub(super) listen: String,
    /// Where the log is kept across runs
    #[arg(long, value_name = "DIR", default_value = ".decree")]
    pub(super) state_dir: PathBuf,
    /// Delete the log of earlier runs
    #[arg(long)]
    pub(super) reset: bool,
    /// Skip the poison command at this position, permanently
    #[arg(long, value_name = "POSITION", conflicts_with = "reset")]
    pub(super) skip: Vec<u64>,
    /// Accept that a replay differs from the recorded history up to this position, permanently
    #[arg(long, value_name = "POSITION", conflicts_with = "reset")]
    pub(super) accept_replay: Option<u64>,
    /// How long the application may take to open its port
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) start_timeout: u64,
    /// Also show the sidecars' logs
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// The application's command line
    #[arg(required = true, trailing_var_arg = true)]
    pub(super) command: Vec<OsString>,
}

/// A rule as in `replicate.rules`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rule {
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

fn parse_rule(text: &str) -> Result<Rule, String> {
    let (methods, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let methods = methods.split([',', ' ']).filter(|method| !method.is_empty());
    let rule =
        Rule { methods: methods.map(str::to_ascii_uppercase).collect(), path_prefix: path.trim().into() };
    if rule.methods.is_empty() || rule.path_prefix.is_empty() || rule.path_prefix.contains(' ') {
        return Err("expected methods and one path prefix in quotes, such as 'PUT,DELETE /v1/'".into());
    }
    Ok(rule)
}

fn parse_header(text: &str) -> Result<String, &'static str> {
    text.parse::<HeaderName>().map(|_| text.into()).map_err(|_| "expected a header's name, such as Cookie")
}

fn parse_pointer(text: &str) -> Result<String, &'static str> {
    is_pointer(text).then(|| text.into()).ok_or("expected a JSON pointer, such as /elapsed or '/rows/*/ms'")
}

fn parse_path(text: &str) -> Result<String, &'static str> {
    let is_path = text.starts_with('/') && text.parse::<PathAndQuery>().is_ok();
    is_path.then(|| text.into()).ok_or("expected a path, such as /state")
}

fn parse_exception(text: &str) -> Result<Exception, &'static str> {
    const EXPECTED: &str =
        "expected a JSON pointer or a header's name, and values: '/method=tools/list,ping'";
    let (field, values) = text.split_once('=').ok_or(EXPECTED)?;
    let mut exception = Exception::default();
    exception.values = values.split(',').map(|value| value.trim().to_owned()).collect();
    exception.json = parse_pointer(field).ok();
    exception.header = parse_header(field).ok();
    let has_field = exception.json.is_some() || exception.header.is_some();
    (has_field && !exception.values.contains(&String::new())).then_some(exception).ok_or(EXPECTED)
}

impl Options {
    pub(super) fn program(&self) -> String {
        self.command.first().map(|program| program.to_string_lossy().into()).unwrap_or_default()
    }

    pub(super) fn ensure_program_exists(&self) -> Result<()> {
        let program = self.program();
        let hint = match (program.contains(' '), program.contains('/')) {
            (true, _) => "Pass the program and its arguments as separate words after --",
            (false, true) => "Check the path and the file's permissions",
            (false, false) => "Install it, or give its path, such as ./NAME",
        };
        let found = self.command.first().and_then(|program| which::which(program).ok());
        found.map(drop).ok_or_else(|| anyhow!("cannot find an executable program named {program:?}. {hint}."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
