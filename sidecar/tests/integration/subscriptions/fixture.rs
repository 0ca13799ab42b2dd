//! An engine whose class `a` has the subscriptions `pay`, to an endpoint, and `learn`, to class `b`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use decree_wire::document::{Class, Document};
use decree_wire::group::Durability;
use decree_wire::settings::Settings;
use serde_json::{Value, from_value, json};

use super::endpoint::Endpoint;
use crate::support::client::request;
use crate::support::member::{self, Member, Members, static_group};
use crate::support::settings::class_settings;
use crate::wait::Deadline;

/// Covers a rebuild of every application on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WRITERS: usize = 16;
/// The application responds with the command's body and this.
const EVENT_SUFFIX: &str = " taken";

pub(super) fn settings(max_backlog: Option<u64>) -> Settings {
    let mut settings = member::settings();
    settings.classes.get_mut("a").unwrap().extensions.subscriptions =
        from_value(json!({"pay": {"maxBacklog": max_backlog}, "learn": {"class": "b"}})).unwrap();
    settings.classes.insert("b".into(), class_settings());
    settings
}

/// The member's report on `pay`.
pub(super) fn report(member: &Member) -> Value {
    let status = member.status();
    let mut reports = status["subscriptions"].as_array().into_iter().flatten();
    reports.find(|report| report["name"] == "pay").cloned().unwrap_or_default()
}

pub(super) struct Engine {
    /// The last one is of class `b`.
    pub(super) members: Members,
    pub(super) endpoint: Endpoint,
    /// How often a sidecar has had its application restarted.
    pub(super) rebuilds: usize,
    written: usize,
}

impl Engine {
    /// Prepares `sources` agents of class `a` and one of class `b`. They use Raft unless `configure` changes that.
    pub(super) fn new(sources: usize, max_backlog: Option<u64>, configure: impl Fn(&mut Document)) -> Self {
        let endpoint = Endpoint::start();
        let url = format!("http://127.0.0.1:{}/base", endpoint.port);
        let mut members = Members::fixed(sources + 1, Durability::Quorum, |document| {
            static_group(document).settings = settings(max_backlog);
            document.classes.push(Class { name: "b".into(), ..document.classes[0].clone() });
            document.features.upstreams =
                from_value(json!([{"name": "payouts", "url": url, "timeoutMs": 30_000}])).unwrap();
            configure(document);
        });
        members.all[sources].environment.push(("DECREE_CLASS", "b".into()));
        for member in &members.all {
            member.put("headers", r#"{"authorization": "Bearer key"}"#);
            member.put("signing", "whsec_c2VjcmV0");
            member.extend("upstreamHeaders", json!({"payouts": "headers"}));
            let webhook = json!({"upstream": "payouts", "path": "/hook", "signingSecret": "signing"});
            member.extend("webhooks", json!({"pay": webhook}));
        }
        Self { members, endpoint, rebuilds: 0, written: 0 }
    }

    /// Starts a Raft group.
    pub(super) fn running(self) -> Self {
        Self { members: self.members.running(), ..self }
    }

    /// Waits for `condition`, and meanwhile restarts the applications whose sidecars ask for that.
    pub(super) fn until(&mut self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        let deadline = Deadline::after(TIMEOUT).with_interval(POLL_INTERVAL);
        while !condition(self) {
            self.rebuilds +=
                self.members.all.iter_mut().map(|member| usize::from(member.heal())).sum::<usize>();
            let statuses = || self.members.all.iter().map(Member::status).collect::<Value>();
            assert!(!deadline.has_passed(), "timed out: {what}: {}", statuses());
            deadline.blocking_tick(what);
        }
    }

    pub(super) fn until_sender(&mut self) -> usize {
        let mut sender = None;
        self.until("a sender is elected", |engine| {
            sender = engine.members.all.iter().position(|member| report(member)["sender"] == true);
            sender.is_some()
        });
        sender.unwrap()
    }

    pub(super) fn write(&mut self, count: usize) {
        self.write_during(count, |_| {});
    }

    /// Commits `count` more commands while `fault` runs.
    pub(super) fn write_during(&mut self, count: usize, fault: impl FnOnce(&mut Self)) {
        let apis = self.members.all.iter().map(Member::api).collect::<Vec<_>>();
        let numbers = self.written..self.written + count;
        self.written += count;
        let writers: [_; WRITERS] = std::array::from_fn(|writer| {
            let apis = apis.clone();
            let numbers = numbers.clone().skip(writer).step_by(WRITERS);
            std::thread::spawn(move || {
                for number in numbers {
                    commit(&apis, number);
                }
            })
        });
        fault(self);
        self.until("the commands are committed", |_| writers.iter().all(|writer| writer.is_finished()));
        for writer in writers {
            writer.join().unwrap();
        }
    }

    pub(super) fn until_applied(&mut self) {
        self.until("class a has applied every command", |engine| {
            engine.sources().iter().all(|member| {
                member.application.received().len() >= engine.written
                    && member.status()["replica"]["lag"] == 0
            })
        });
    }

    pub(super) fn restart_sidecars(&mut self) {
        self.members.kill();
        self.members.start();
    }

    pub(super) fn restart_pods(&mut self) {
        self.members.kill();
        self.members.restart_applications();
        self.members.start();
    }

    fn sources(&self) -> &[Member] {
        self.members.all.split_last().unwrap().1
    }

    pub(super) fn learned(&self) -> Vec<String> {
        let received = self.members.all.last().unwrap().application.received();
        received.iter().filter_map(|body| body.strip_suffix(EVENT_SUFFIX)).map(str::to_owned).collect()
    }

    /// Checks that the endpoint gets every event in order, and class `b` each exactly once. Returns the repeated POSTs.
    pub(super) fn check_events(&mut self) -> usize {
        self.until("every event has arrived", |engine| {
            let is_done = |member: &Member| {
                let report = report(member);
                report["events"] == engine.written
                    && report["backlog"] == 0
                    && member.application.received().len() >= engine.written
            };
            engine.sources().iter().all(is_done) && engine.learned().len() >= engine.written
        });
        let commands = self.members.all[0].application.received();
        assert_eq!(commands.len(), self.written);
        assert_eq!(self.learned(), commands, "the events of class b");
        let state = self.endpoint.state.lock();
        let mut by_key = HashMap::new();
        let mut posted = Vec::new();
        for attempt in &state.attempts {
            let command = attempt.body.strip_suffix(EVENT_SUFFIX).unwrap();
            assert_eq!(attempt.header("ce-id"), format!("id-{command}"));
            match by_key.insert(attempt.header("idempotency-key"), command) {
                Some(earlier) => assert_eq!(earlier, command, "two events share a key"),
                None => posted.push(command),
            }
        }
        assert_eq!(posted, commands, "the events of the endpoint");
        state.attempts.len() - posted.len()
    }
}

/// Tries one agent after another with the same ID.
fn commit(apis: &[SocketAddr], number: usize) {
    let id = format!("id-{number}");
    let deadline = Deadline::after(TIMEOUT).with_interval(POLL_INTERVAL);
    let headers = [("ce-id", id.as_str()), ("prefer", "respond-async")];
    let commits = |api: &SocketAddr| {
        let response = request(*api, "POST", "/v1/commands", &headers, &number.to_string());
        assert!(
            matches!(response.status, 0 | 200 | 202 | 429 | 503 | 504) && !deadline.has_passed(),
            "{response:?}"
        );
        matches!(response.status, 200 | 202)
    };
    while !apis.iter().any(commits) {
        deadline.blocking_tick("the command is committed");
    }
}
