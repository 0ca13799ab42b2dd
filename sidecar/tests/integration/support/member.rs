//! Runs the sidecars of one group as processes on loopback, each with its own application.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command};

use decree_wire::document::group::{Fixed, FixedMember, Group, IdentityFiles};
use decree_wire::document::{Document, Mode};
use decree_wire::group::Durability;
use decree_wire::identity::Peer;
use decree_wire::member::{Scan, Scanned, path};
use decree_wire::position::{EngineName, Incarnation};
use decree_wire::settings::Settings;

use super::application::Application;
use super::authority::{Authority, When, peer};
use super::client::{TestResponse, request};
use super::operator::Operator;
use super::ports::free_port;
use super::process;
use super::settings::{class, log_settings};
use crate::wait::{until, until_some};

/// The members of one group and their CA.
pub(crate) struct Members {
    pub(crate) authority: Authority,
    pub(crate) all: Vec<Member>,
}

pub(crate) struct Member {
    pub(crate) pod: String,
    folder: tempfile::TempDir,
    ports: [u16; 4],
    pub(crate) application: Application,
    /// Extra environment variables for the sidecar process.
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Whether the sidecar runs as a dedicated voter, which ignores the application.
    pub(crate) is_dedicated_voter: bool,
    child: Option<Child>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            println!("output of {}:\n{}", self.pod, self.output());
        }
    }
}

impl Members {
    /// Creates members with static membership.
    pub(crate) fn new(count: usize) -> Self {
        Self::fixed(count, Durability::Quorum, |_| {})
    }

    /// Creates members with static membership. `adjust` adjusts each sidecar configuration.
    pub(crate) fn fixed(count: usize, durability: Durability, adjust: impl Fn(&mut Document)) -> Self {
        let members = Self::unformed(count);
        let all = members.all.iter();
        let fixed =
            all.map(|member| FixedMember { pod: member.pod.clone(), address: member.peers().to_string() });
        let incarnation = Incarnation("first".into());
        let fixed = Fixed {
            incarnation,
            members: fixed.collect(),
            settings: settings(),
            update_settings: false,
            durability,
        };
        for member in &members.all {
            member.configure(|document| {
                document.group.as_mut().unwrap().fixed = Some(fixed.clone());
                adjust(document);
            });
        }
        members
    }

    /// Creates static members with optional features, given as in the sidecar configuration. The log accepts
    /// totals records if `conflictFree` is among them.
    pub(crate) fn with_features(count: usize, features: &serde_json::Value) -> Self {
        Self::fixed(count, Durability::Quorum, |document| {
            document.features = serde_json::from_value(features.clone()).unwrap();
            if document.features.conflict_free.is_some() {
                static_group(document).settings.totals = Some(Default::default());
            }
        })
    }

    /// Starts all members and waits until they are ready voters.
    pub(crate) fn running(mut self) -> Self {
        self.start();
        self.until_ready();
        until("all members vote", || self.voters() == self.all.len());
        self
    }

    /// Creates members that wait for the operator to form their group.
    pub(crate) fn unformed(count: usize) -> Self {
        let all: Vec<_> = (0..count).map(|n| Member::new(format!("a-{n}"))).collect();
        for member in &all {
            member.configure_group(|_| {});
        }
        let members = Self { authority: Authority::new("group"), all };
        for n in 0..count {
            members.certify(n);
        }
        members
    }

    /// Gives member `n` a new certificate.
    pub(crate) fn certify(&self, n: usize) {
        self.certify_as(n, &peer(&self.all[n].pod), When::Now);
    }

    /// Gives member `n` a certificate for the identity `identity`.
    pub(crate) fn certify_as(&self, n: usize, identity: &Peer, when: When) {
        let member = &self.all[n];
        let material = self.authority.sign(identity, when);
        member.put("peers.crt", &material.authorities);
        member.put("own.key", &material.key);
        member.put("own.crt", &material.certificate);
    }

    pub(crate) fn start(&mut self) {
        for member in &mut self.all {
            member.start();
        }
    }

    pub(crate) fn kill(&mut self) {
        for member in &mut self.all {
            member.kill();
        }
    }

    pub(crate) fn restart_applications(&mut self) {
        for member in &mut self.all {
            member.restart_application();
        }
    }

    /// Calls [`Member::extend`] on every member.
    pub(crate) fn extend(&self, key: &str, value: serde_json::Value) {
        for member in &self.all {
            member.extend(key, value.clone());
        }
    }

    pub(crate) fn until_ready(&self) {
        for member in &self.all {
            // A restarted sidecar is ready until it learns the log's head, and then catches up.
            let knows_head = || member.status()["replica"]["startHead"].is_number();
            until(&format!("{} is ready", member.pod), || knows_head() && member.is_ready());
        }
    }

    /// Waits until every application has exactly these commands, and restarts those whose sidecars ask for that.
    pub(crate) fn until_applied(&mut self, expected: &[&str]) {
        for member in &mut self.all {
            until("all commands are applied", || !member.heal() && member.application.received() == expected);
        }
    }

    /// The index of the member that reports itself as the leader, if any.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.all.iter().position(|member| {
            let group = member.status()["group"].clone();
            group["leader"].is_number() && group["leader"] == group["member"]
        })
    }

    /// Waits for a leader, since there is none during an election.
    pub(crate) fn until_leader(&self) -> usize {
        until_some("a leader is elected", || self.leader())
    }

    /// The log's settings entries, as the leader has them.
    pub(crate) fn logged_settings(&self) -> Vec<Settings> {
        let operator = Operator::new(&self.authority.sign_name("decree://c", When::Now));
        let mut all = Vec::new();
        let mut from = None;
        loop {
            let response = until_some("the leader scans its log", || {
                let response = operator.post(self.all[self.leader()?].peers(), path::SCAN, &Scan { from });
                (response.0 == 200).then_some(response)
            });
            from = match response.read() {
                Scanned::Settings { position, settings } => {
                    all.push(*settings);
                    Some(position.next())
                }
                Scanned::Unfinished { next, .. } => Some(next),
                Scanned::Nothing { .. } => return all,
                Scanned::Unreadable { why } => panic!("{why}"),
            };
        }
    }

    /// The number of voters according to the leader, or 0 without a leader.
    pub(crate) fn voters(&self) -> usize {
        let Some(leader) = self.leader() else { return 0 };
        let members = self.all[leader].status()["group"]["members"].clone();
        let members = members.as_array().cloned().unwrap_or_default();
        members.iter().filter(|member| member["voter"] == true).count()
    }
}

impl Member {
    fn new(pod: String) -> Self {
        let member = Self {
            pod,
            folder: tempfile::tempdir().unwrap(),
            ports: std::array::from_fn(|_| free_port()),
            application: Application::start(),
            environment: Vec::new(),
            is_dedicated_voter: false,
            child: None,
        };
        for folder in ["document", "state", "run"] {
            std::fs::create_dir(member.path(folder)).unwrap();
        }
        member
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Atomically writes a file in the configuration directory.
    pub(crate) fn put(&self, file: &str, text: &str) {
        std::fs::write(self.path("new"), text).unwrap();
        std::fs::rename(self.path("new"), self.path("document").join(file)).unwrap();
    }

    /// Writes the default sidecar configuration, with its group section adjusted by `group`.
    pub(crate) fn configure_group(&self, group: impl FnOnce(&mut Group)) {
        self.configure(|document| group(document.group.as_mut().unwrap()));
    }

    /// Writes the default sidecar configuration, adjusted by `change`.
    pub(crate) fn configure(&self, change: impl FnOnce(&mut Document)) {
        let mut document = document(self.application.port());
        change(&mut document);
        self.put("document.json", &serde_json::to_string(&document).unwrap());
    }

    /// Edits the group section of the current sidecar configuration.
    pub(crate) fn reconfigure_group(&self, group: impl FnOnce(&mut Group)) {
        self.reconfigure(|document| group(document.group.as_mut().unwrap()));
    }

    /// The current sidecar configuration.
    pub(crate) fn document(&self) -> Document {
        let text = std::fs::read_to_string(self.path("document").join("document.json")).unwrap();
        serde_json::from_str(&text).unwrap()
    }

    /// Edits the current sidecar configuration.
    pub(crate) fn reconfigure(&self, change: impl FnOnce(&mut Document)) {
        let mut document = self.document();
        change(&mut document);
        self.put("document.json", &serde_json::to_string(&document).unwrap());
    }

    /// Sets a top-level key of the sidecar configuration that [`Document`] has no field for.
    pub(crate) fn extend(&self, key: &str, value: serde_json::Value) {
        let text = std::fs::read_to_string(self.path("document").join("document.json")).unwrap();
        let mut document: serde_json::Value = serde_json::from_str(&text).unwrap();
        document[key] = value;
        self.put("document.json", &document.to_string());
    }

    /// The message of the current problem with this reason, if there is one.
    pub(crate) fn trouble(&self, reason: &str) -> Option<String> {
        let troubles = self.status()["troubles"].take();
        let found = troubles.as_array()?.iter().find(|trouble| trouble["reason"] == reason)?;
        found["message"].as_str().map(str::to_owned)
    }

    /// The output of all of this member's processes so far.
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(self.path("output")).unwrap_or_default()
    }

    fn address(&self, listener: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[listener]).into()
    }

    /// The address of the local API.
    pub(crate) fn api(&self) -> SocketAddr {
        self.address(0)
    }

    pub(crate) fn health(&self) -> SocketAddr {
        self.address(1)
    }

    /// The address of the replicating proxy.
    pub(crate) fn proxy(&self) -> SocketAddr {
        self.address(2)
    }

    /// The address of the peer listener.
    pub(crate) fn peers(&self) -> SocketAddr {
        self.address(3)
    }

    pub(crate) fn start(&mut self) {
        let Peer { namespace, uid, .. } = peer(&self.pod);
        let mut command = process::sidecar();
        if self.is_dedicated_voter {
            command.arg(decree_wire::pod::VOTE);
        }
        command
            .env("DECREE_POD", &self.pod)
            .env("DECREE_POD_UID", uid)
            .env("DECREE_NAMESPACE", namespace)
            .env("DECREE_CLASS", "a")
            .env("DECREE_STATE_IN_MEMORY", "true")
            // Covers both thread layouts, whatever the number of cores.
            .env("DECREE_PROXY_THREADS", if self.pod.ends_with('1') { "2" } else { "0" })
            .env("DECREE_LOG", std::env::var("DECREE_LOG").unwrap_or_else(|_| "warn".into()))
            .envs(self.environment.iter().map(|(name, value)| (*name, value)));
        // Capture output through a pipe, like a container runtime, so that the file size limit does not
        // affect logging.
        let (mut reader, writer) = std::io::pipe().unwrap();
        let mut output = File::options().create(true).append(true).open(self.path("output")).unwrap();
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        std::thread::spawn(move || std::io::copy(&mut reader, &mut output));
        for (flag, folder) in [("--document", "document"), ("--state", "state"), ("--run", "run")] {
            command.arg(flag).arg(self.path(folder));
        }
        for (listener, flag) in ["--api", "--health", "--replicate", "--peers"].into_iter().enumerate() {
            command.arg(flag).arg(self.address(listener).to_string());
        }
        self.child = Some(command.spawn().unwrap());
    }

    /// Starts the sidecar, and waits until it has seen that no application is running. With an empty disk, it would
    /// otherwise demand a restart.
    pub(crate) fn start_before_application(&mut self) {
        self.start();
        until("the member has opened its disk", || self.status()["group"]["member"].is_number());
    }

    /// Starts the sidecar and then a new application, as in a new pod.
    pub(crate) fn start_as_new_pod(&mut self) {
        self.application.stop();
        self.start_before_application();
        self.restart_application();
    }

    pub(crate) fn kill(&mut self) {
        process::kill(&mut self.child);
    }

    /// Sends SIGTERM without waiting for the process to exit.
    pub(crate) fn signal(&self) {
        process::send_sigterm(self.child.as_ref().unwrap());
    }

    /// Makes all further file writes fail, as on a full disk.
    pub(crate) fn refuse_writes(&self) {
        process::refuse_writes(self.child.as_ref().unwrap());
    }

    /// Whether the process has exited with an error.
    pub(crate) fn has_failed(&mut self) -> bool {
        self.child.as_mut().unwrap().try_wait().unwrap().is_some_and(|status| !status.success())
    }

    /// Whether the process has exited successfully.
    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.as_mut().unwrap().try_wait().unwrap().is_some_and(|status| status.success())
    }

    /// Sends SIGTERM and waits for a clean exit.
    pub(crate) fn terminate(&mut self) {
        self.signal();
        until("the member exits", || self.has_exited() || self.has_failed());
        assert!(self.has_exited(), "{} failed", self.pod);
        self.child = None;
    }

    /// Waits for the process to exit by itself and restarts it, like the kubelet.
    pub(crate) fn restart_after_exit(&mut self) {
        let child = self.child.as_mut().unwrap();
        until("the process exits by itself", || child.try_wait().unwrap().is_some());
        self.child = None;
        self.start();
    }

    /// Changes the proxy's port that the next start uses. With 0, the member advertises a port that nothing listens on.
    pub(crate) fn set_proxy_port(&mut self, port: u16) {
        self.ports[2] = port;
    }

    /// Changes the peer port that the next start uses.
    pub(crate) fn change_peer_port(&mut self) {
        self.ports[3] = free_port();
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.path("state")
    }

    /// The bytes that the state directory takes on disk.
    pub(crate) fn disk_usage(&self) -> usize {
        let output = Command::new("du").arg("-sk").arg(self.state()).output().unwrap().stdout;
        String::from_utf8(output).unwrap().split_whitespace().next().unwrap().parse::<usize>().unwrap() << 10
    }

    /// The directory of the Raft log.
    pub(crate) fn log(&self) -> PathBuf {
        self.path("state").join("raft/log")
    }

    /// Deletes the state directory, and with it the member id.
    pub(crate) fn lose_disk(&self) {
        std::fs::remove_dir_all(self.path("state")).unwrap();
        std::fs::create_dir(self.path("state")).unwrap();
    }

    pub(crate) fn status(&self) -> serde_json::Value {
        let response = request(self.health(), "GET", "/status", &[], "");
        if response.status == 200 { response.json() } else { serde_json::Value::Null }
    }

    pub(crate) fn is_ready(&self) -> bool {
        request(self.health(), "GET", "/readyz", &[], "").status == 200
    }

    /// Waits until the member has a snapshot that covers `position`.
    pub(crate) fn until_snapshot(&self, position: u64) {
        until("a snapshot", || self.status()["snapshots"]["newest"]["position"].as_u64() >= Some(position));
    }

    pub(crate) fn metrics(&self) -> String {
        request(self.health(), "GET", "/metrics", &[], "").body
    }

    /// The value of a metric's first series.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let metrics = self.metrics();
        let series = metrics.lines().find(|line| line.split('{').next() == Some(name))?;
        series.rsplit(' ').next()?.parse().ok()
    }

    /// Proposes a command and retries with the same id until it is committed, since leaders change on a busy
    /// machine.
    pub(crate) fn commit(&self, id: &str, body: &str) -> TestResponse {
        until_some("the command is committed", || {
            let response = self.propose(id, body);
            assert!(matches!(response.status, 200 | 202 | 503 | 504), "{}, {id}: {response:?}", self.pod);
            matches!(response.status, 200 | 202).then_some(response)
        })
    }

    /// Like [`Self::commit`], but restarts the application if a kill of the sidecar has left a delivery in doubt.
    pub(crate) fn commit_after_kill(&mut self, id: &str, body: &str) {
        until("the command is committed", || {
            !self.heal() && matches!(self.propose(id, body).status, 200 | 202)
        });
    }

    /// The story of the command with this ID, once the member has found it.
    pub(crate) fn story(&self, id: &str) -> serde_json::Value {
        until_some("the command is explained", || {
            let response = self.call("GET", &format!("/v1/inspect/story?id={id}"), "");
            (response.status == 200).then(|| response.json())
        })
    }

    /// Sends a request to the local API.
    pub(crate) fn call(&self, method: &str, path: &str, body: &str) -> TestResponse {
        request(self.api(), method, path, &[], body)
    }

    /// Proposes a command once and waits for it to be committed, not applied.
    pub(crate) fn propose(&self, id: &str, body: &str) -> TestResponse {
        let headers = [("ce-id", id), ("prefer", "respond-async")];
        request(self.address(0), "POST", "/v1/commands", &headers, body)
    }

    /// Replaces the application with a new, empty instance on the same port.
    pub(crate) fn restart_application(&mut self) {
        self.application.stop();
        self.application = Application::at(self.application.port());
    }

    /// Restarts the application if its sidecar requests that, like the kubelet. Returns whether it did.
    pub(crate) fn heal(&mut self) -> bool {
        let requested = self.status()["replica"]["callsFor"] == "ContainerRestart";
        if requested {
            self.restart_application();
        }
        requested
    }

    /// Peak resident memory.
    pub(crate) fn peak_rss_kib(&self) -> u64 {
        process::memory_kib(self.child.as_ref().unwrap(), "VmHWM")
    }
}

/// The settings of the engine that all members belong to.
pub(crate) fn settings() -> Settings {
    let Peer { cluster, namespace, engine, .. } = peer("any");
    Settings { engine: EngineName { namespace, name: engine }, cluster, ..log_settings() }
}

/// The static membership and the log's settings in a configuration from [`Members::fixed`].
pub(crate) fn static_group(document: &mut Document) -> &mut Fixed {
    document.group.as_mut().unwrap().fixed.as_mut().unwrap()
}

fn document(port: u16) -> Document {
    let Settings { engine, cluster, .. } = settings();
    Document {
        level: decree_wire::PROTOCOL_LEVEL,
        engine,
        cluster,
        pulsar: None,
        kafka: None,
        group: Some(Group {
            name: "policy".into(),
            election_timeout_ms: 1000,
            heartbeat_interval_ms: 100,
            identity: Some(IdentityFiles {
                authorities: "peers.crt".into(),
                certificate: "own.crt".into(),
                key: "own.key".into(),
            }),
            ..Group::default()
        }),
        classes: vec![class(Mode::Apply { path: "/".into() }, port)],
        heartbeat_ms: 500,
        restrict_local_api: Some(false),
        each_pod: vec!["a".into()],
        ..Document::default()
    }
}
