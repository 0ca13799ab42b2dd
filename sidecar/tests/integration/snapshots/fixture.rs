//! A group of sidecar processes that replicate key-value applications and keep snapshots on their volumes.

use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use decree_wire::document::{Document, Mode, Reads, Rule};
use decree_wire::group::Durability;
use serde_json::{Value, json};

use super::store_app::{Data, StoreApp};
use crate::group_formation::Formation;
use crate::support::client::{TestResponse, request};
use crate::support::member::{Member, Members};
use crate::support::ports::free_port;
use crate::wait::{until, until_some};

pub(super) struct Stores {
    pub(super) members: Members,
    pub(super) ports: Vec<u16>,
    pub(super) apps: Vec<Option<StoreApp>>,
    /// What every application must hold.
    pub(super) expected: Data,
    written: usize,
}

pub(super) fn compacted() -> Value {
    json!({"commands": {"rules": [{"pathPrefix": "/data/", "compact": true}]}})
}

pub(super) fn endpoints() -> Value {
    json!({"http": {"save": "/snapshot", "load": "/restore"}})
}

pub(super) fn enable(document: &mut Document, every_commands: u64, source: &Value) {
    let snapshots = json!({"everyCommands": every_commands, "sources": {"a": source}});
    document.features.snapshots = Some(serde_json::from_value(snapshots).unwrap());
}

impl Stores {
    /// Prepares the members, without starting them or their applications.
    pub(super) fn new(count: usize, configure: impl Fn(&mut Document)) -> Self {
        Self::of(Members::fixed(count, Durability::Quorum, configure))
    }

    pub(super) fn of(members: Members) -> Self {
        let ports: Vec<u16> = members.all.iter().map(|_| free_port()).collect();
        for (member, port) in members.all.iter().zip(&ports) {
            member.reconfigure(|document| {
                let rules = vec![Rule {
                    methods: ["PUT", "POST", "DELETE"].map(String::from).into(),
                    path_prefix: "/data/".into(),
                }];
                document.classes[0].port = *port;
                document.classes[0].mode = Mode::Replicate { rules, reads: Reads::Local };
            });
        }
        Self { members, apps: ports.iter().map(|_| None).collect(), ports, expected: Data::new(), written: 0 }
    }

    /// Three running members that take a snapshot every 40 commands.
    pub(super) fn with_source(source: &Value) -> Self {
        Self::new(3, |document| enable(document, 40, source)).running()
    }

    pub(super) fn running(mut self) -> Self {
        for n in 0..self.apps.len() {
            self.restart_app(n);
        }
        Self { members: self.members.running(), ..self }
    }

    /// Like [`Self::running`], for members that wait for the operator. Only such a group archives its log.
    pub(super) fn formed(mut self) -> Self {
        let all: Vec<_> = (0..self.apps.len()).collect();
        for n in &all {
            self.restart_app(*n);
        }
        let group = Formation::start(self.members);
        let genesis = group.genesis(0, "one");
        assert_eq!(group.initialize(0, &genesis).0, 200);
        group.settings(&[0]);
        for n in 1..all.len() {
            group.grow(&all[..n], n, &genesis, None);
        }
        Self { members: group.members, ..self }
    }

    pub(super) fn restart_app(&mut self, n: usize) {
        self.apps[n] = None;
        self.apps[n] = Some(StoreApp::start(self.ports[n], None));
    }

    pub(super) fn app(&self, n: usize) -> &StoreApp {
        self.apps[n].as_ref().unwrap()
    }

    /// Replaces member `n` with one that has an empty disk and a new application.
    pub(super) fn replace(&mut self, n: usize) {
        self.members.all[n].kill();
        self.members.all[n].lose_disk();
        self.apps[n] = None;
        self.members.all[n].start_before_application();
        self.restart_app(n);
    }

    /// Replaces member `n` once the log is purged, and checks that it restores a snapshot.
    pub(super) fn replace_from_snapshot(&mut self, n: usize) {
        self.until_purged(0);
        self.replace(n);
        self.until_equal();
        assert!(self.snapshots(n)["restored"].is_number());
    }

    /// Kills all sidecars, and starts them again with new applications.
    pub(super) fn restart_pods(&mut self) {
        self.members.kill();
        for n in 0..self.apps.len() {
            self.restart_app(n);
        }
        self.members.start();
    }

    /// Sends a command through member `n` until it has an outcome.
    pub(super) fn send(&self, n: usize, method: &str, id: &str, key: &str, body: &str) -> TestResponse {
        until_some("the command has an outcome", || {
            let response =
                request(self.members.all[n].proxy(), method, &format!("/data/{key}"), &[("ce-id", id)], body);
            assert!(matches!(response.status, 0 | 200 | 503 | 504), "{response:?}");
            (response.status == 200).then_some(response)
        })
    }

    /// Writes through member 0: nine overwrites of three keys for each append.
    pub(super) fn write(&mut self, count: usize) {
        for n in self.written..self.written + count {
            let (key, body) = if n % 10 == 0 {
                ("history".into(), format!("{n},"))
            } else {
                (format!("k{}", n % 3), n.to_string())
            };
            self.send(0, if n % 10 == 0 { "POST" } else { "PUT" }, &format!("id-{n}"), &key, &body);
            let value = self.expected.entry(key).or_default();
            *value = if n % 10 == 0 { format!("{value}{body}") } else { body };
        }
        self.written += count;
    }

    pub(super) fn snapshots(&self, n: usize) -> Value {
        self.members.all[n].status()["snapshots"].take()
    }

    pub(super) fn kept(&self, n: usize) -> Vec<u64> {
        serde_json::from_value(self.snapshots(n)["kept"].take()).unwrap_or_default()
    }

    /// Writes enough for `count` more snapshots, and waits until member 0 has each.
    pub(super) fn write_snapshots(&mut self, count: usize) {
        for _ in 0..count {
            let before = self.kept(0).pop();
            self.write(40);
            until("a new snapshot", || self.kept(0).pop() > before && self.snapshots(0)["busy"] == false);
        }
    }

    /// Waits until member `n` has purged the start of its log.
    pub(super) fn until_purged(&self, n: usize) {
        until("the log is purged", || self.members.all[n].status()["group"]["first"].as_u64() > Some(0));
    }

    /// Waits until every application has the expected state and all digests are equal. Restarts the applications
    /// whose sidecars ask for that.
    pub(super) fn until_equal(&mut self) {
        until("all replicas agree", || {
            let replicas = self.heal();
            let agrees =
                |replica: &Value| replica["state"] == "Running" && replica["digest"] == replicas[0]["digest"];
            replicas.iter().all(agrees) && (0..replicas.len()).all(|n| self.app(n).data() == self.expected)
        });
    }

    /// Restarts the applications whose sidecars ask for that, and returns each replica's status.
    pub(super) fn heal(&mut self) -> Vec<Value> {
        let replicas: Vec<Value> =
            self.members.all.iter().map(|member| member.status()["replica"].take()).collect();
        for (n, _) in
            replicas.iter().enumerate().filter(|(_, replica)| replica["callsFor"] == "ContainerRestart")
        {
            self.restart_app(n);
        }
        replicas
    }

    /// Runs `work`, and checks meanwhile that some member is ready, and that the outvoted member 1 serves no wrong state.
    pub(super) fn while_one_serves(&mut self, work: impl FnOnce(&mut Self)) {
        let health: Vec<_> = self.members.all.iter().map(Member::health).collect();
        let outvoted = self.members.all[1].proxy();
        let expected = self.expected["history"].clone();
        let (running, ended) = std::sync::mpsc::channel::<()>();
        let watcher = std::thread::spawn(move || {
            while ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
                // Twice, because readiness can pass to a member that was asked just before.
                let mut asked = health.iter().chain(&health);
                assert!(asked.any(|address| request(*address, "GET", "/readyz", &[], "").status == 200));
                let read = request(outvoted, "GET", "/data/history", &[], "");
                assert!(read.status != 200 || read.body == expected, "{read:?}");
            }
        });
        work(self);
        drop(running);
        watcher.join().unwrap();
    }

    pub(super) fn has_trouble(&self, n: usize, reason: &str) -> bool {
        self.members.all[n].trouble(reason).is_some()
    }

    /// Overwrites one key `count` times through member 0. No response depends on the earlier state.
    pub(super) fn overwrite(&mut self, key: &str, count: usize) {
        for n in self.written..self.written + count {
            self.send(0, "PUT", &format!("id-{n}"), key, &n.to_string());
            self.expected.insert(key.into(), n.to_string());
        }
        self.written += count;
    }
}
