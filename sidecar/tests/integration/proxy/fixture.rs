//! A group of one sidecar process that replicates `POST /w/...` to an axum router.

use axum::Router;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::group::Durability;
use serde_json::Value;

use crate::support::client::{TestResponse, request};
use crate::support::member::{Member, Members};
use crate::support::web::Server;

pub(super) struct Proxied {
    members: Members,
    _application: Server,
}

impl Proxied {
    /// `settings` are the class's entry in the configuration's `proxies`.
    pub(super) fn start(application: Router, settings: &Value) -> Self {
        Self::start_with(application, settings, |_| ())
    }

    /// Calls `prepare` before the sidecar starts.
    pub(super) fn start_with(
        application: Router,
        settings: &Value,
        prepare: impl FnOnce(&mut Member),
    ) -> Self {
        let server = Server::start(application);
        let mut members = Members::fixed(1, Durability::Quorum, |document| {
            let rules = vec![Rule { methods: vec!["POST".into()], path_prefix: "/w".into() }];
            document.classes[0].port = server.port();
            document.classes[0].mode = Mode::Replicate { rules, reads: Reads::Local };
        });
        members.all[0].extend("proxies", serde_json::json!({"a": settings}));
        prepare(&mut members.all[0]);
        Self { members: members.running(), _application: server }
    }

    /// Kills the sidecar, and waits until the next one is ready.
    pub(super) fn restart(&mut self) {
        self.members.kill();
        self.members.start();
        self.members.until_ready();
    }

    pub(super) fn member(&self) -> &Member {
        &self.members.all[0]
    }

    pub(super) fn post(&self, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        request(self.member().proxy(), "POST", path, headers, body)
    }
}
