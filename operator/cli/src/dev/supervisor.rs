//! Does for one agent what the kubelet and the operator do: starts both processes and restarts them when they exit
//! or the application's state is in doubt.

use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::OsString;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, bail};
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use decree_sidecar::hook::{awaits_seed, refused_list};
use decree_wire::hook::WRITABLE_VARIABLE;
use decree_wire::rollout::REVISION_VARIABLE;
use http::Method;
use tokio::process::Command;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::agent::{Agent, Duty};
use super::code::ClassCode;
use super::configuration::Launch;
use super::options::Options;
use super::process::{self, Process, TERMINATION_GRACE};
use super::process_checks::before_commands;
use super::state::remove_dir;
use super::writable::{self, Writable};
use super::{console, exit_check, hook, ports};
use crate::client::sidecar::{Connection, status_code};

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between looks at the files that the hook shares with the sidecar.
const HOOK_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Longer than an election takes by default, so that killing the leader shows a failover.
const SIDECAR_RESTART_DELAY: Duration = Duration::from_secs(3);
/// A log filter for the error with which a sidecar exits, and for refused tokens. The monitor reports all other problems.
const QUIET_FILTER: &str =
    "off,decree_sidecar::runtime::process=error,decree_sidecar::server::proxy::jwt=warn";
/// A sidecar that fails sooner than this is misconfigured.
const SIDECAR_STARTUP: Duration = Duration::from_secs(5);
/// Any copy may be the first to fail, even before the one that has won listens.
const RIVALRY_ADVICE: &str = " If only one copy starts, it may hold another fixed port, or the lock on a file such as an \
    embedded database. Keep that file in {dir} or $DECREE_DIR.";
/// A sidecar refuses a volume that has files, but not this one.
const VOLUME_MARKER: &str = ".decree";

pub(super) struct Supervisor<'a> {
    agent: &'a Agent,
    launch: &'a Launch,
    options: &'a Options,
    /// Until the application has listened once, its failure ends the run.
    has_listened: Cell<bool>,
    backoff: RefCell<ExponentialBackoff>,
    /// If set, nothing is restarted, and this gets the reason why the application ended.
    exit: Option<&'a OnceCell<String>>,
    /// The addresses of the class's front and proxies.
    class_addresses: Vec<SocketAddr>,
    /// If set, the application is restarted only with this code.
    code: Option<&'a ClassCode>,
    is_first_pod: Cell<bool>,
}

impl<'a> Supervisor<'a> {
    pub(super) fn new(agent: &'a Agent, launch: &'a Launch, options: &'a Options) -> Self {
        Self {
            agent,
            launch,
            options,
            has_listened: false.into(),
            backoff: restart_delays().into(),
            exit: None,
            class_addresses: Vec::new(),
            code: None,
            is_first_pod: true.into(),
        }
    }

    pub(super) fn with_class_addresses(self, class_addresses: Vec<SocketAddr>) -> Self {
        Self { class_addresses, ..self }
    }

    pub(super) fn with_code(self, code: &'a ClassCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// When the application ends, its sidecar keeps running and `exit` says why. The sidecar's exit is an error.
    pub(super) fn without_restarts(self, exit: &'a OnceCell<String>) -> Self {
        Self { exit: Some(exit), ..self }
    }

    /// Each round corresponds to a pod. The Raft log outlives it, but the replica's journal does not.
    pub(super) async fn run(&self, stop: &CancellationToken) -> Result<()> {
        let writable = Writable::new(self.agent, &self.options.allow_shared)?;
        if let Some(why) = before_commands::find_database(self.launch.hook, &writable) {
            bail!(why);
        }
        let hook = self.launch.hook.map(|runtime| hook::install(self.agent, runtime));
        let mut variables = hook.transpose()?.unwrap_or_default();
        if self.launch.hook.is_some() {
            variables.push(hook::class_addresses(&self.class_addresses));
            variables.push((WRITABLE_VARIABLE, writable.pattern().to_owned()));
        }
        let files = self.agent.files_dir();
        // An earlier run may have had another engine.
        remove_dir(&files)?;
        while !stop.is_cancelled() {
            let uid = uuid::Uuid::new_v4().to_string();
            let pod = stop.child_token();
            // Like a claim, a volume outlives its pod. The sidecar rewrites what differs from the snapshot.
            if !self.launch.has_volume || !files.join(VOLUME_MARKER).exists() {
                remove_dir(&files)?;
                std::fs::create_dir(&files)?;
            }
            let replace = async {
                pod.run_until_cancelled(self.agent.replace.notified()).await;
                pod.cancel();
            };
            let ((), sidecar, application) = tokio::join!(
                replace,
                cancel_on_exit(&pod, Box::pin(self.keep_sidecar(&uid, &pod))),
                cancel_on_exit(&pod, Box::pin(self.keep_application(&uid, &variables, &writable, &pod))),
            );
            sidecar.and(application)?;
        }
        Ok(())
    }

    async fn keep_sidecar(&self, uid: &str, pod: &CancellationToken) -> Result<()> {
        let name = &self.agent.name;
        while !pod.is_cancelled() {
            let started = Instant::now();
            let mut command = self.sidecar_command(uid);
            let mut sidecar = Process::spawn(&mut command, name, console::sidecar_line)?;
            self.agent.sidecar_pid.set(sidecar.id());
            let exit = pod.run_until_cancelled(sidecar.exited()).await;
            self.agent.sidecar_pid.set(None);
            // A sidecar needs no clean exit, and would wait for its peers during one.
            sidecar.stop(Duration::ZERO).await;
            let Some(status) = exit.transpose()? else { break };
            let exit = process::describe(status);
            let is_misconfigured =
                status.code().is_some_and(|code| code != 0) && started.elapsed() < SIDECAR_STARTUP;
            if is_misconfigured || self.exit.is_some() {
                bail!("the sidecar of {name} {exit}. See its message above.");
            }
            console::announce(&format!("{name}: the sidecar {exit}; restarting it"));
            pod.run_until_cancelled(sleep(SIDECAR_RESTART_DELAY)).await;
        }
        Ok(())
    }

    /// Returns when the pod ends, or must be replaced to reset the application's files.
    async fn keep_application(
        &self,
        uid: &str,
        variables: &[(&str, String)],
        writable: &Writable,
        pod: &CancellationToken,
    ) -> Result<()> {
        let name = &self.agent.name;
        let files = self.agent.files_dir();
        let mut is_restart = !self.is_first_pod.replace(false);
        if self.agent.is_spare() {
            pod.cancelled().await;
        } else if self.launch.has_volume {
            let mut wait = Process::spawn(
                process::child_command("wait-volume").arg(&files).arg(uid),
                name,
                str::to_owned,
            )?;
            pod.run_until_cancelled(wait.exited()).await;
            wait.stop(Duration::ZERO).await;
        }
        while !pod.is_cancelled() {
            self.agent.ensure_may_replay()?;
            if std::mem::replace(&mut is_restart, true) && self.has_edited_code().await {
                pod.cancelled().await;
                break;
            }
            let started = Instant::now();
            remove_dir(&self.agent.temporary_dir())?;
            std::fs::create_dir(self.agent.temporary_dir())?;
            let mut command = self.application_command();
            command.env("TMPDIR", self.agent.temporary_dir());
            command.envs(variables.iter().cloned());
            command.env("DECREE_DATABASE_LIST", self.agent.database_list());
            let mut application = Process::spawn(&mut command, name, str::to_owned)?;
            self.agent.application_pid.set(application.id());
            let cause = pod.run_until_cancelled(Box::pin(self.watch(&mut application, writable))).await;
            self.agent.application_pid.set(None);
            self.agent.is_starting.set(true);
            if self.agent.checks_exit.take() && cause.is_none() && self.launch.has_volume {
                Box::pin(exit_check::stop_and_compare(application, self.agent, self.launch)).await;
            } else {
                application.stop(if cause.is_none() { TERMINATION_GRACE } else { Duration::ZERO }).await;
            }
            let Some(cause) = cause.transpose()? else { break };
            if let Some(exit) = self.exit {
                exit.get_or_init(|| cause);
                pod.cancelled().await;
                break;
            }
            if pod.is_cancelled() {
                break;
            }
            if self.agent.duty.get() == Duty::Candidate {
                self.agent.failure.replace(Some(cause));
                pod.cancelled().await;
                break;
            }
            console::announce(&format!("{name}: the application {cause}; restarting and rebuilding it"));
            if started.elapsed() > MAX_BACKOFF {
                self.backoff.replace(restart_delays());
            }
            let delay = self.backoff.borrow_mut().next().unwrap_or(MAX_BACKOFF);
            pod.run_until_cancelled(sleep(delay)).await;
            if self.launch.has_volume {
                break;
            }
            remove_dir(&files)?;
            std::fs::create_dir(&files)?;
        }
        Ok(())
    }

    /// If so, the run is about to end. Only a candidate is meant to run other code than the class's.
    async fn has_edited_code(&self) -> bool {
        match self.code {
            Some(code) if self.agent.duty.get() == Duty::Copy => code.restart_if_edited(self.agent).await,
            _ => false,
        }
    }

    /// Waits until the application must be restarted, and returns why.
    async fn watch(&self, application: &mut Process, writable: &Writable) -> Result<String> {
        let port = self.agent.application.port();
        let unfit = async {
            if let Some(cause) = self.wait_until_listening().await {
                return Ok(cause);
            }
            if !self.has_listened.replace(true) {
                let open = before_commands::find_open(self.agent, writable);
                if let Some(why) = open.or_else(|| before_commands::find_database(self.launch.hook, writable))
                {
                    bail!(why);
                }
            }
            self.agent.is_starting.set(false);
            self.state_in_doubt().await;
            Ok("is in an unknown state".to_owned())
        };
        let (cause, has_exited) = tokio::select! {
            why = self.shared_state() => bail!(why),
            status = application.exited() => (process::describe(status?), true),
            cause = unfit => (cause?, false),
            () = self.agent.lost_worker.notified() => ("replaced its worker process".to_owned(), false),
        };
        if self.has_listened.get() || self.agent.duty.get() != Duty::Copy {
            return Ok(cause);
        }
        let name = &self.agent.name;
        let program = &self.launch.program;
        let rivalry = if self.launch.copies > 1 { RIVALRY_ADVICE } else { "" };
        let advice = format!(
            "Each copy must stay in the foreground and listen on localhost, on the port in {{port}} or $PORT.{rivalry}"
        );
        if has_exited {
            bail!("{program} {cause} before it listened on port {port} ({name}). {advice}");
        }
        bail!("{program} {cause} ({name}). {advice} If it only starts slowly, raise --start-timeout.")
    }

    /// Returns what the application did instead, if it does not listen in time.
    async fn wait_until_listening(&self) -> Option<String> {
        let port = self.agent.application.port();
        let addresses = [self.agent.application, (Ipv6Addr::LOCALHOST, port).into()];
        let limit = Duration::from_secs(self.options.start_timeout);
        let expired = async {
            // The application may be waiting for the log, as during an import.
            while awaits_seed(&self.agent.socket_dir) {
                sleep(HOOK_POLL_INTERVAL).await;
            }
            sleep(limit).await;
        };
        tokio::select! {
            () = ports::listening(&addresses) => None,
            () = expired => Some(format!("did not listen on port {port} within {limit:?}")),
        }
    }

    /// Waits until the hook stops a command that would write a shared file, or the copies share a database. Explains that.
    async fn shared_state(&self) -> String {
        loop {
            let list = std::fs::read(refused_list(&self.agent.socket_dir)).unwrap_or_default();
            if let Some(why) = writable::explain_refusal(&String::from_utf8_lossy(&list)) {
                return why;
            }
            if let Some(why) = self.agent.shared_database.get() {
                return why.clone();
            }
            sleep(HOOK_POLL_INTERVAL).await;
        }
    }

    /// Waits for two failed probes in a row, because the sidecar may not have noticed a new instance at the first.
    async fn state_in_doubt(&self) {
        let mut failures = 0;
        while failures < 2 {
            sleep(PROBE_INTERVAL).await;
            failures = if self.needs_restart().await.unwrap_or(false) { failures + 1 } else { 0 };
        }
    }

    async fn needs_restart(&self) -> Result<bool> {
        if self.launch.has_volume {
            let replica = self.agent.connect().await?.status().await?.replica;
            return Ok(replica.is_some_and(|replica| replica.calls_for.is_some()));
        }
        let probe =
            Connection::to(self.agent.health).await?.send(Method::GET, decree_wire::probe::PATH).await;
        Ok(probe.is_err_and(|error| status_code(&error) == Some(503)))
    }

    fn sidecar_command(&self, uid: &str) -> Command {
        let agent = self.agent;
        let launch = self.launch;
        let mut command = process::child_command("sidecar");
        // The sidecar would read these as flags.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"DECREE_"))
        {
            command.env_remove(name);
        }
        let filter = if self.options.verbose { "info,openraft=error" } else { QUIET_FILTER };
        command.env("DECREE_LOG", std::env::var_os("DECREE_LOG").unwrap_or(filter.into()));
        command.envs(launch.environment.iter().cloned()).arg("--");
        command.envs(agent.revision.borrow().clone().map(|revision| (REVISION_VARIABLE, revision)));
        let grace = launch.rollout.is_some().then(|| launch.termination_grace().as_secs().to_string());
        let flags: [(&str, Option<OsString>); 17] = [
            ("--pod", Some(agent.name.clone().into())),
            ("--pod-uid", Some(uid.into())),
            ("--class", Some(agent.class.clone().into())),
            ("--restart", Some(if launch.has_volume { "Pod" } else { "Container" }.into())),
            ("--volume", launch.has_volume.then(|| agent.files_dir().into())),
            ("--app-port", Some(agent.application.port().to_string().into())),
            ("--apply-path", launch.apply_path.clone().map(Into::into)),
            ("--apply-batch", launch.apply_batch.clone().map(Into::into)),
            ("--command-version", Some(launch.version.to_string().into())),
            ("--grace-seconds", grace.map(Into::into)),
            ("--document", Some(agent.config_dir().into())),
            ("--state", Some(agent.log_dir().into())),
            ("--run", Some(agent.socket_dir.clone().into())),
            ("--api", Some(agent.api.to_string().into())),
            ("--health", Some(agent.health.to_string().into())),
            ("--replicate", Some(agent.proxy.to_string().into())),
            ("--peers", Some(agent.peers.to_string().into())),
        ];
        // Without a volume, `{dir}` is emptied at each start.
        command.args((!launch.has_volume).then_some("--state-in-memory"));
        command.args(flags.into_iter().filter_map(|(flag, value)| Some([flag.into(), value?])).flatten());
        command
    }

    fn application_command(&self) -> Command {
        self.launch.program.command(&[
            ("{port}", "PORT", self.agent.application.port().to_string()),
            ("{api}", "DECREE_API", self.agent.api.to_string()),
            ("{agent}", "DECREE_AGENT", self.agent.name.clone()),
            // Last, because the path may itself contain a placeholder.
            ("{dir}", "DECREE_DIR", self.agent.files_dir().display().to_string()),
        ])
    }
}

/// Ends the pod when `work` returns.
async fn cancel_on_exit(pod: &CancellationToken, work: impl Future<Output = Result<()>>) -> Result<()> {
    let _end = pod.clone().drop_guard();
    work.await
}

fn restart_delays() -> ExponentialBackoff {
    ExponentialBuilder::new()
        .with_min_delay(MIN_BACKOFF)
        .with_max_delay(MAX_BACKOFF)
        .without_max_times()
        .build()
}
