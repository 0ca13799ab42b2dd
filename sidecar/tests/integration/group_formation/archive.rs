//! The log's archive on S3 servers that treat conditional writes in different ways.

use std::time::{Duration, Instant};

use decree_wire::snapshot::Archived;

use super::*;
use crate::support::s3::{Conditions, S3Server};
use crate::wait::{until, until_some};

/// A group of one member that has applied a command.
fn start(server: &S3Server) -> Formation {
    let group = Formation::archiving(server, |_| {});
    group.members.all[0].commit("first", "first");
    group
}

/// Replaces the member with a new one, and returns what that finds in the archive.
pub(super) fn archived(group: &mut Formation) -> Archived {
    group.members.all[0].kill();
    group.members.all[0].lose_disk();
    group.members.start();
    until_some("the archive is described", || {
        let response = group.operator.get(group.at(0), path::ARCHIVE);
        (response.0 == 200).then(|| response.read())
    })
}

pub(super) fn shut_down(group: &mut Formation) {
    group.members.all[0].signal();
    until("the member exits", || group.members.all[0].has_exited());
}

#[test]
fn the_log_is_sealed_with_either_etag_form_and_the_seal_needs_conditional_writes() {
    for conditions in [Conditions::Enforced, Conditions::Unquoted] {
        let server = S3Server::start(conditions);
        let mut group = start(&server);
        until("the first upload", || server.count("_log/head") == 1);
        shut_down(&mut group);
        assert!(archived(&mut group).sealed && server.count("probe") == 0, "{conditions:?}");
        server.set_conditions(Conditions::Ignored);
        assert!(!archived(&mut group).sealed);
    }
}

#[test]
fn a_server_that_ignores_conditions_is_reported_and_gets_no_seal() {
    let server = S3Server::start(Conditions::Ignored);
    let mut group = start(&server);
    until("the warning", || group.members.all[0].trouble("ConditionalWritesUnsupported").is_some());
    until("the first upload", || server.count("_log/head") == 1);
    shut_down(&mut group);
    server.set_conditions(Conditions::Enforced);
    assert!(!archived(&mut group).sealed);
}

#[test]
fn a_refused_head_is_retried_with_backoff_and_leaves_no_segments() {
    let server = S3Server::start(Conditions::Enforced);
    server.refuse_puts_of(Some("_log/head"));
    let started = Instant::now();
    let group = start(&server);
    until("four attempts", || server.refusals() >= 4);
    assert!(started.elapsed() >= Duration::from_secs(1 + 2 + 4));
    until("the cleanup", || server.count(".entries-") == 0);
    assert!(group.members.all[0].trouble("ArchiveStalled").is_some());
    server.refuse_puts_of(None);
    until("an upload", || server.count("_log/head") == 1 && server.count(".entries-") == 1);
}
