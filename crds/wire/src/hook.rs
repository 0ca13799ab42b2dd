//! The contract with the hooks that make a Python, Node or Java application deterministic.
//!
//! The sidecar writes a hook and a random token to [`DIRECTORY`], and the application's runtime loads the hook because
//! of [`Runtime::variable`]. The hook removes the header `decree-hook` from every request, and trusts it only with that
//! token:
//!
//! | Value | Meaning |
//! | --- | --- |
//! | `TOKEN probe` | Respond to [`PROBE_PATH`] with a `decree-hook` header that lists the supported generators |
//! | `TOKEN GENERATOR POSITION MILLISECONDS ENTROPY` | Handle the request with this clock and entropy |
//! | `TOKEN GENERATOR load MILLISECONDS ENTROPY` | The same for loading a snapshot, whose calls are not recorded |
//! | `TOKEN GENERATOR read MILLISECONDS ENTROPY` | The same clock for the sidecar's own read during a replay, such as a health check |
//!
//! # Processes and handlers
//!
//! A hook that supports [`GENERATOR_5`] also tells the sidecar which process serves, and which handlers are still
//! running after their responses. It adds two headers to its response to a probe:
//!
//! | Header | Value |
//! | --- | --- |
//! | `decree-hook-process` | `PID-START-RANDOM`: the ID, the start time in `/proc/PID/stat`, and 16 hexadecimal digits. A forked process has its own. |
//! | `decree-hook-running` | The labels of the 16 oldest handlers that have not ended, separated by spaces. Absent if there are none. |
//!
//! It accepts these further values of `decree-hook`:
//!
//! | Value | Meaning |
//! | --- | --- |
//! | `TOKEN probe PROCESS` | A probe. If `PROCESS` is another process that is still running, add `decree-hook-other: running`. |
//! | `process PROCESS` | Refuse the request unless this is that process. Otherwise it is an ordinary read. |
//! | A command's five fields, then `PROCESS LABEL KEY WAIT` | See below. |
//!
//! - `PROCESS`: refuse the command unless this is that process. With `~` before it, refuse only if that is another
//!   process which is still running. `-` accepts every process.
//! - `LABEL` names the command's handler until it ends. With `-`, the handler is not tracked.
//! - `KEY` is opaque. A running handler blocks the command if their keys are equal, or if either is `*`.
//! - `WAIT`: the hook may hold a blocked command for this many milliseconds. It refuses one that is still blocked. With
//!   `release`, the blocking handlers stop blocking any command, but a probe still lists them.
//!
//! The application never sees a refused request. The hook responds with 503, an empty body, `decree-hook-process`, and
//! `decree-hook-refused: process` or `decree-hook-refused: handler`. In the second case, `decree-hook-running` lists the
//! blocking handlers.
//!
//! # A read's clock
//!
//! A hook that supports [`GENERATOR_8`] also accepts `TOKEN clock FLOOR LAG [PROCESS]` on a client's read. Until the
//! response has ended, the read's wall clock is `LAG` milliseconds behind the real one, but never before the time `FLOOR`.
//! `PROCESS` has the same effect as the value `process PROCESS`.
//!
//! # The handler table
//!
//! A probe reaches only one worker, and none that is busy or dead. A hook that supports [`GENERATOR_6`] therefore also
//! writes to the file `handlers` in its directory, for commands of either generator. A label that begins with a number
//! and a dot gives the offset:
//!
//! | When | The hook writes at that offset |
//! | --- | --- |
//! | Before the application sees the command | `R PROCESS KEY LABEL` and a newline, with its own process |
//! | When the handler ends, before a held command proceeds | `E`, or `E!` if it ended with an exception |
//!
//! An `R` whose process is gone shows that a handler was cut short. Release 0.6.0 neither writes nor reads the `!`.
//!
//! # Calls and warnings
//!
//! The hook adds the header `decree-command` to calls to upstreams and to read barriers. It has the command's position, or
//! `none`.
//!
//! From [`GENERATOR_5`], a command's requests to its own class get that header too, so that a barrier read does not wait
//! for the handler that makes it. The hook finds the class's addresses in two lists of `HOST:PORT`, separated by commas:
//! the sidecar's file `addresses`, and the application's [`ADDRESSES_VARIABLE`]. All loopback names count as one host.
//!
//! To warn the user, the hook writes one line to `status/warning-KIND`. The sidecar reports it for an hour.
//!
//! # Routed calls
//!
//! From [`GENERATOR_7`], a hook sends a command's call through the sidecar if its URL is under a
//! [prefix](route::Prefix). Reads, loads and start-up are left alone. A delivery with such routes has the header
//! `decree-hook-routes: ADDRESS NAME=PREFIX NAME=PREFIX ...`, separated by single spaces. `ADDRESS` is the `HOST:PORT` of
//! the sidecar's local API, which serves plain HTTP. The hook removes that header from every request, and trusts it only
//! beside the authentic `decree-hook` of a command.
//!
//! A URL matches if its scheme, host (in any case) and port are the prefix's, and its raw path equals the prefix's path or
//! continues it with `/`. The longest prefix wins. `CONNECT` and requests with `Upgrade` are not routed.
//!
//! The hook sends `METHOD /v1/upstreams/NAME`, followed by the raw rest of the path and the raw query, to `ADDRESS`. It
//! never uses a proxy for a call to the sidecar, whether it is routed or not. The request has the application's body and
//! headers, without `Proxy-Authorization`, and with these:
//!
//! | Header | Value |
//! | --- | --- |
//! | `Host` | `ADDRESS` |
//! | `decree-command` | The command's position |
//! | `decree-origin` | `SCHEME://HOST[:PORT]` of the application's URL, in lower case and without a default port |
//!
//! The application's response keeps the URL that it asked for, so that cookies and relative links work. The call is
//! ordered like any call to an upstream. The sidecar refuses it unless `decree-origin` is the origin of the upstream's
//! `url`, or `decree dev` or `decree replay` has replaced that URL. It does not rewrite the response's `Location`, and
//! leaves a redirect to the application unless that leads to the origin of an upstream.
//!
//! # Recording by default
//!
//! From [`GENERATOR_8`], every delivery has `decree-hook-routes`, even without a prefix. After the prefixes come rules
//! about addresses: `-HOST:PORT` and `-HOST:*` leave an address direct, and `+HOST:PORT` does not. The first rule that matches
//! wins. An IPv6 host has brackets. `localhost`, `127.0.0.0/8`, `::1`, `0.0.0.0` and `::` count as one host.
//!
//! The first of these rows decides about a command's traffic:
//!
//! | Traffic | The hook |
//! | --- | --- |
//! | For `ADDRESS` or the own class, over UDP or a Unix socket, or on a connection that the process has accepted | Treats it as generator 7 does |
//! | An HTTP request under a prefix | Routes it to that upstream |
//! | From a telemetry exporter, or for an address that a rule leaves direct | Leaves it alone, and reports nothing |
//! | Any other HTTP request that it can route | Routes it to the upstream `_`, with its whole raw path and query |
//! | Anything else over TCP, including `CONNECT` and `Upgrade` | [Refuses it](#refused-calls) |
//!
//! The sidecar decides which calls for `_` it passes on without a record, such as those for credentials. It follows no
//! redirect of a routed call, so the client does, and the hook routes the next request too.
//!
//! Each call to an upstream, routed or not, has these further headers:
//!
//! | Header | Value |
//! | --- | --- |
//! | `decree-task` | Up to 64 visible ASCII characters that name the calling task, thread or job. They are equal in every replica, and use up no entropy. |
//! | `decree-timeout` | The client's time limits in milliseconds, if any, such as `head=5000, pause=5000, total=60000`: for the response's head, for each pause in its body, and for the whole call. The hook turns off the client's own. |
//! | `decree-proxy` | On a routed call, `http://[USER:PASSWORD@]HOST:PORT` of the proxy that the client would have used, if any |
//! | `decree-detached` | `1` if the command's `LABEL` is `-` |
//!
//! If the response has `decree-error: timeout MESSAGE` or `decree-error: connect MESSAGE`, the hook discards it. In its
//! place, and in the same order of results, it raises the client's usual error for a read timeout or a failed connection.
//!
//! A command's threads, tasks and timers lose its clock and entropy after the grace period, but keep its position and routes
//! for ever. The sidecar can therefore refuse their late calls. A worker that takes another request's work takes its mark.
//!
//! Before its first routed `https` call, a process writes the certificates that its runtime's settings make it trust to
//! `status/trust.pem`, in one step and with mode 0644. The sidecar trusts them for routed calls, besides the system's.
//!
//! # Refused calls
//!
//! The hook refuses a command's attempt to open a connection, and its writes to any connection that the process has opened,
//! before a byte is sent. For a database driver, a Unix socket counts as `localhost` and the driver's port. After the handler
//! of a command whose `LABEL` is `-` has responded, the hook only [reports](#direct-calls) them. Otherwise it:
//!
//! 1. Writes `POSITION` and a newline to the existing file `blocked` in its directory, at the offset 24 * (`POSITION` mod 4096). The sidecar then takes
//!    any response to the command as final.
//! 2. Reports a direct call with the scheme `refused`.
//! 3. Raises the library's usual error for a failed connection, with this text: `Decree refused this command's connection to
//!    HOST:PORT, because every replica would repeat it. The command's earlier changes and calls stand. Send the effect from a
//!    subscription, or add the address to allowDirect if repeating it is harmless.`
//!
//! # Streamed calls
//!
//! From [`GENERATOR_7`], a hook adds `decree-accept-stream: 1` to a command's call if it makes that client's reads
//! repeatable. The sidecar passes a stream on as it is committed if the call has that header, or if the class has no hook.
//! Otherwise the application gets the whole response with a `Content-Length`, or a 502 if the stream broke.
//!
//! Only a response of an upstream with `stream` is a stream, and only without a `Content-Encoding`. The sidecar sends it
//! chunked, with one unit in each chunk. A replay looks the same, and is only faster.
//!
//! | `Content-Type` | `decree-stream` | A unit ends after |
//! | --- | --- | --- |
//! | `text/event-stream` | `events` | A blank line: LF LF, or LF CR LF |
//! | `application/x-ndjson`, `application/jsonl` and the like | `lines` | LF |
//! | `application/vnd.amazon.eventstream`, from [`GENERATOR_8`] | `frames` | The length in its first four bytes, which is big-endian, includes them, and counts as at least 16 |
//!
//! Bytes that are left at the end are one last unit. If the stream broke, the sidecar sends every committed byte, and then
//! closes the connection without the last chunk. The hook gives the application every unit before the error.
//!
//! When a response has `decree-stream`, the hook makes each read return exactly one unit. Where it orders results, each
//! read takes its own ticket, including the one that sees the end or the error. From [`GENERATOR_8`], the exception is a
//! response with `decree-quiet: 1`. That is a GET's stream which may stay silent, so its reads hold back no other result.
//!
//! # Direct calls
//!
//! With every generator, the hook reports a command's HTTP request or TCP connection that is not for the sidecar, its own
//! class or telemetry. It writes the file `status/direct-HOST_PORT` with mode 0644. In that name, `HOST` has at most 100
//! characters, and `_` replaces each one outside `a-z`, `0-9`, `.` and `-`. The file has the line
//! `SCHEME HOST PORT METHOD PATH`:
//!
//! - `SCHEME` is `http` or `https`, or `tcp` for a connection that no covered HTTP client made.
//! - `HOST` is the name that the application gave, and neither a proxy's name nor a resolved address.
//! - `METHOD` and `PATH` are the command's, without its query.
//!
//! A pooled HTTP connection counts at each request, and a Unix socket never does. The hook rewrites a file at most once a
//! minute, and tracks at most 32 addresses. Reporting never fails or changes a command, and uses neither its entropy nor
//! its clock. The sidecar leaves out its own addresses and the accepted ones, and reports the rest for an hour.
//!
//! # The start-up seed
//!
//! The values of start-up and of imports derive from the 64 hexadecimal digits in the file `seed`. An empty or missing
//! file means that the log has no seed, so they follow a public sequence. The file holds `?` until the sidecar has read
//! the log. A hook reads it once, at the first such draw, and waits while it holds `?`. After ten minutes the process exits.
//!
//! # Shared files
//!
//! [`WRITABLE_VARIABLE`] holds a regular expression, which ignores case. Before a command opens a file for writing or
//! renames one, the hook looks for a match in its absolute path, and then in that path with links resolved. Without one,
//! it appends the line `METHOD PATH RESOLVED_FILE` to `status/refused`, and blocks until `decree dev` ends the process. The
//! command thus has no outcome, and the next run applies it. `METHOD` and `PATH` are the command's. What logging libraries
//! write is left alone. The Python hook also checks SQLite's statements.

use std::fmt;
use std::str::FromStr;

use crate::level::LogCapability;

pub mod direct;
pub mod hosts;
pub mod route;

/// The first version of the rules by which hooks turn log time and entropy into values.
pub const GENERATOR: u32 = 1;
/// Each task and thread job has its own random values.
const GENERATOR_2: u32 = 2;
/// The generator whose values depend on neither a process's one-time work nor its speed.
pub(crate) const GENERATOR_4: u32 = 4;
/// Adds the monotonic clock, SQL's values in Node and Java, and nonces that depend on a signature's key and message. The
/// sidecar also waits for handlers, and checks which process serves.
pub(crate) const GENERATOR_5: u32 = 5;
/// A command lasts until its handler ends, so that its calls after the response are recorded too.
pub(crate) const GENERATOR_6: u32 = 6;
/// A job in a Python child process draws its random numbers from its command's entropy. Calls can be routed and streamed.
pub const GENERATOR_7: u32 = 7;
/// Every HTTP call of a command is recorded, and other protocols are refused.
pub const GENERATOR_8: u32 = 8;
/// The generator of a new log at the newest protocol level.
pub const DEFAULT_GENERATOR: u32 = GENERATOR_8;
/// The hook's directory, within the directory of the sidecar's Unix socket.
pub const DIRECTORY: &str = "hook";
/// The application's environment variable with the addresses that lead to its own class, such as its Service's.
pub const ADDRESSES_VARIABLE: &str = "DECREE_CLASS_ADDRESSES";
/// The application's environment variable that limits the files that commands write. Only `decree dev` sets it.
pub const WRITABLE_VARIABLE: &str = "DECREE_WRITABLE";
/// The header of a delivery with the local API's address and the command's routes.
pub const ROUTES_HEADER: &str = "decree-hook-routes";
/// The header of a routed call with the origin that the application named.
pub const ORIGIN_HEADER: &str = "decree-origin";
/// The header of a call whose response the application may read as a stream.
pub const ACCEPT_STREAM_HEADER: &str = "decree-accept-stream";
/// The header of a streamed response with its unit: `events` or `lines`.
pub const STREAM_HEADER: &str = "decree-stream";
/// The header of a streamed response whose reads are not ordered.
pub const QUIET_HEADER: &str = "decree-quiet";
/// The header of a call with the task that makes it.
pub const TASK_HEADER: &str = "decree-task";
/// The header of a call with its client's time limits.
pub const TIMEOUT_HEADER: &str = "decree-timeout";
/// The header of a routed call with its client's proxy.
pub const PROXY_HEADER: &str = "decree-proxy";
/// The header of a call that a `detached` command makes.
pub const DETACHED_HEADER: &str = "decree-detached";
/// The header of a response that the hook turns into its client's error.
pub const ERROR_HEADER: &str = "decree-error";
/// The upstream of the calls that no prefix matches. It is not a valid name in a spec.
pub const ANY_UPSTREAM: &str = "_";
/// The file name of the Java hook, which is installed in the subdirectory `java`.
pub const JAVA_JAR: &str = "decree-hook.jar";
/// The path of the request that checks whether the hook handles the application's requests.
pub const PROBE_PATH: &str = "/.decree/hook";

/// A behavior that one generator introduces, and every later one keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Each task and thread job has its own random values, which a class with keys needs.
    TaskEntropy,
    /// The hook does not assume that commands arrive one at a time.
    Overlap,
    /// Values depend on neither a process's one-time work nor its speed.
    StableValues,
    /// The sidecar's own requests can have log time: a snapshot's load, and reads during a replay.
    SidecarClock,
    /// A signature's nonce depends on its key and message.
    SignatureNonces,
    /// The sidecar waits for handlers, and checks which process serves.
    Handlers,
    /// A command's calls are recorded until its handler ends, and later ones are refused.
    HandlerCalls,
    /// Each job in a child process has a seed from its command.
    ChildSeeds,
    /// The hook sends a command's calls through the sidecar by their URL.
    Routes,
    /// Reads of a streamed response are repeatable.
    StreamedCalls,
    /// The hook routes every HTTP call, and refuses other protocols. Only one replica's calls have effects.
    AllCalls,
}

impl Capability {
    /// The generator that introduces it.
    pub const fn first_generator(self) -> u32 {
        match self {
            Self::TaskEntropy => GENERATOR_2,
            Self::Overlap => 3,
            Self::StableValues | Self::SidecarClock => GENERATOR_4,
            Self::SignatureNonces | Self::Handlers => GENERATOR_5,
            Self::HandlerCalls => GENERATOR_6,
            Self::ChildSeeds | Self::Routes | Self::StreamedCalls => GENERATOR_7,
            Self::AllCalls => GENERATOR_8,
        }
    }

    /// Whether `generator` has it.
    pub const fn is_in(self, generator: u32) -> bool {
        generator >= self.first_generator()
    }
}

/// The generator of a class in a log at this protocol `level`: the one `named` in its spec, or else its `current` one in
/// the log, or else the newest.
///
/// While a generator waits for its level, the class gets the newest earlier one. Generator 1 is kept only below the level
/// of generator 2, because it cannot be combined with keys.
pub fn choose_generator(named: Option<u32>, current: Option<u32>, level: u32) -> u32 {
    let wanted = named.or(current).unwrap_or(DEFAULT_GENERATOR);
    let candidates = GENERATOR_2..=wanted.clamp(GENERATOR_2, DEFAULT_GENERATOR);
    candidates.rev().find(|generator| is_valid_generator(*generator, level)).unwrap_or(GENERATOR)
}

/// Whether settings at this protocol `level` can name `generator`.
pub(crate) fn is_valid_generator(generator: u32, level: u32) -> bool {
    match generator {
        GENERATOR => true,
        GENERATOR_2 => LogCapability::Generator2.is_in(level),
        GENERATOR_4 => LogCapability::Generator4.is_in(level),
        GENERATOR_5 => LogCapability::Generator5.is_in(level),
        GENERATOR_6 => LogCapability::Generator6.is_in(level),
        GENERATOR_7 => LogCapability::Generator7.is_in(level),
        GENERATOR_8 => LogCapability::Generator8.is_in(level),
        _ => false,
    }
}

/// The generator of a command whose class has the `configured` one in its settings.
///
/// With keys, 3 replaces 2. It has the same values, but a hook does not assume that commands arrive one at a time.
/// The choice depends only on the log, so a serial replay follows the same rules as an overlapping delivery.
/// Later generators never make that assumption.
pub fn command_generator(configured: u32, has_keys: bool) -> u32 {
    if has_keys && Capability::TaskEntropy.is_in(configured) {
        configured.max(Capability::Overlap.first_generator())
    } else {
        configured
    }
}

/// The value of a command's [entropy attribute](crate::attributes::name::ENTROPY), which snapshots store:
/// `GENERATOR:ENTROPY`, or only the entropy for generator 1.
pub fn encode_entropy(generator: u32, entropy: String) -> String {
    if generator == GENERATOR { entropy } else { format!("{generator}:{entropy}") }
}

/// The generator and the entropy in a result of [`encode_entropy`].
pub fn decode_entropy(attribute: &str) -> Option<(u32, &str)> {
    match attribute.split_once(':') {
        Some((generator, entropy)) => Some((generator.parse().ok()?, entropy)),
        None => Some((GENERATOR, attribute)),
    }
}

/// A runtime for which Decree has a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runtime {
    /// Python 3.9 or later.
    Python,
    /// Node.js 20 or later.
    Node,
    /// A JVM of version 17 or later.
    Java,
}

impl Runtime {
    /// The environment variable that loads the hook.
    pub fn variable(self) -> &'static str {
        match self {
            Self::Python => "PYTHONPATH",
            Self::Node => "NODE_OPTIONS",
            Self::Java => "JAVA_TOOL_OPTIONS",
        }
    }

    /// The value of [`Self::variable`] that loads the hook in `directory` and keeps the `existing` value.
    pub fn value(self, directory: &str, existing: &str) -> String {
        let (entry, separator) = match self {
            Self::Python => (format!("{directory}/python"), ':'),
            Self::Node => {
                let escaped = directory.replace('\\', "\\\\").replace('"', "\\\"");
                (format!("--require \"{escaped}/node/register.cjs\""), ' ')
            }
            Self::Java => (quote_for_jvm(format!("-javaagent:{directory}/java/{JAVA_JAR}")), ' '),
        };
        // An empty entry in `PYTHONPATH` would add the working directory.
        if existing.is_empty() { entry } else { format!("{entry}{separator}{existing}") }
    }

    /// Further variables, with the values that they get unless they are already set.
    pub fn defaults(self) -> &'static [(&'static str, &'static str)] {
        match self {
            // The order of a set of strings depends on it.
            Self::Python => &[("PYTHONHASHSEED", "0")],
            Self::Node | Self::Java => &[],
        }
    }
}

/// The JVM splits its options at white space. It understands both kinds of quotes, but no escapes.
pub fn quote_for_jvm(option: String) -> String {
    if option.contains(|character: char| character.is_whitespace() || matches!(character, '"' | '\'')) {
        format!("\"{}\"", option.replace('"', r#""'"'""#))
    } else {
        option
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Python => "Python",
            Self::Node => "Node",
            Self::Java => "Java",
        })
    }
}

impl FromStr for Runtime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_named = |runtime: &Self| runtime.to_string().eq_ignore_ascii_case(text);
        [Self::Python, Self::Node, Self::Java]
            .into_iter()
            .find(is_named)
            .ok_or("expected python, node or java")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hook_comes_before_an_existing_value() {
        assert_eq!(Runtime::Python.value("/run/hook", ""), "/run/hook/python");
        assert_eq!(Runtime::Python.value("/run/hook", "/app:/lib"), "/run/hook/python:/app:/lib");
        assert_eq!(
            Runtime::Node.value(r#"/a "b""#, "--max-old-space-size=64"),
            r#"--require "/a \"b\"/node/register.cjs" --max-old-space-size=64"#
        );
    }

    #[test]
    fn the_java_agent_comes_first_and_is_quoted_only_if_necessary() {
        assert_eq!(Runtime::Java.value("/hook", "-Xmx1g"), "-javaagent:/hook/java/decree-hook.jar -Xmx1g");
        assert_eq!(Runtime::Java.value("/a b", ""), r#""-javaagent:/a b/java/decree-hook.jar""#);
        assert_eq!(Runtime::Java.value(r#"/a"b"#, ""), r#""-javaagent:/a"'"'"b/java/decree-hook.jar""#);
    }

    #[test]
    fn the_entropy_attribute_is_stable() {
        for (generator, stored) in
            [(1, "ab"), (2, "2:ab"), (3, "3:ab"), (4, "4:ab"), (5, "5:ab"), (6, "6:ab"), (7, "7:ab")]
        {
            assert_eq!(encode_entropy(generator, "ab".into()), stored);
            assert_eq!(decode_entropy(stored), Some((generator, "ab")));
        }
        assert_eq!(decode_entropy("x:ab"), None);
    }

    #[test]
    fn a_named_generator_precedes_the_current_one_and_that_the_newest() {
        assert_eq!(choose_generator(Some(2), Some(5), 20), 2);
        assert_eq!(choose_generator(Some(5), Some(2), 19), 4);
        assert_eq!([1, 2, 4, 5].map(|current| choose_generator(None, Some(current), 20)), [2, 2, 4, 5]);
        assert_eq!([choose_generator(None, None, 23), choose_generator(Some(8), None, 22)], [8, 7]);
        assert_eq!(
            [10, 11, 17, 20, 21, 22].map(|level| choose_generator(None, None, level)),
            [1, 2, 4, 5, 6, 7]
        );
        assert_eq!([choose_generator(Some(6), None, 20), choose_generator(None, Some(5), 21)], [5, 5]);
        assert_eq!([choose_generator(Some(7), None, 21), choose_generator(None, Some(6), 22)], [6, 6]);
    }

    #[test]
    fn keys_replace_only_the_generator_with_the_same_values() {
        assert_eq!([1, 2, 4, 5].map(|configured| command_generator(configured, false)), [1, 2, 4, 5]);
        assert_eq!([1, 2, 4, 5].map(|configured| command_generator(configured, true)), [1, 3, 4, 5]);
    }

    #[test]
    fn a_runtime_is_parsed_in_any_case() {
        assert_eq!(("python".parse(), "Node".parse()), (Ok(Runtime::Python), Ok(Runtime::Node)));
        assert_eq!("java".parse(), Ok(Runtime::Java));
        assert!("go".parse::<Runtime>().is_err());
    }
}
