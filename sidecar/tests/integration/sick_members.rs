//! Sidecar processes with a fault of their own: a lost link, a hung or slow disk, or a missing write. They leave the
//! Service or give up leadership, but only if another member can take over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::routing::post;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::group::Durability;
use http::StatusCode;

use crate::support::client::{post_until_result, request};
use crate::support::member::{Member, Members};
use crate::support::process::compile_library;
use crate::support::web::Server;
use crate::wait::until;

/// `SYNC_FILE` holds the delay of each sync in milliseconds, and `PORT_FILE` a port to which nothing can be sent.
const FAULTS: &str = r#"
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static long setting(const char *variable) {
    char text[32] = {0};
    int file = open(getenv(variable), O_RDONLY);
    if (file < 0) return 0;
    long value = read(file, text, sizeof text - 1) > 0 ? atol(text) : 0;
    close(file);
    return value;
}

static int delayed(long call, int fd) {
    for (long waited = 0; waited < setting("SYNC_FILE"); waited += 50) usleep(50000);
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }

static int is_cut(int fd) {
    struct sockaddr_in peer = {0};
    socklen_t size = sizeof peer;
    if (getpeername(fd, (struct sockaddr *)&peer, &size) != 0 || peer.sin_family != AF_INET) return 0;
    if (ntohs(peer.sin_port) != setting("PORT_FILE")) return 0;
    errno = ECONNRESET;
    return 1;
}

ssize_t send(int fd, const void *data, size_t size, int flags) {
    return is_cut(fd) ? -1 : syscall(SYS_sendto, fd, data, size, flags, NULL, 0);
}

ssize_t writev(int fd, const struct iovec *parts, int count) {
    return is_cut(fd) ? -1 : syscall(SYS_writev, fd, parts, count);
}
"#;
const HOUR_MS: u64 = 3_600_000;

/// Three running members whose disks and links can fail.
struct FaultyGroup {
    members: Members,
    folder: tempfile::TempDir,
}

impl FaultyGroup {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let library = compile_library(folder.path(), FAULTS).display().to_string();
        let mut members = Members::new(3);
        for (n, member) in members.all.iter_mut().enumerate() {
            let file = |name: &str| folder.path().join(format!("{name}-{n}")).display().to_string();
            member.environment = vec![
                ("LD_PRELOAD", library.clone()),
                ("SYNC_FILE", file("sync")),
                ("PORT_FILE", file("port")),
            ];
            // Neither a busy machine nor a stalled disk may change the leader.
            member.reconfigure_group(|group| group.election_timeout_ms = 120_000);
        }
        Self { members: members.running(), folder }
    }

    fn set(&self, name: &str, n: usize, value: u64) {
        let new = self.folder.path().join("new");
        std::fs::write(&new, value.to_string()).unwrap();
        std::fs::rename(new, self.folder.path().join(format!("{name}-{n}"))).unwrap();
    }

    fn delay_syncs(&self, n: usize, ms: u64) {
        self.set("sync", n, ms);
    }

    /// Breaks the connections that member `from` opens to member `to`.
    fn cut(&self, from: usize, to: usize) {
        self.set("port", from, self.members.all[to].peers().port().into());
    }

    fn heal(&self, n: usize) {
        self.set("port", n, 0);
    }

    /// The leader, and then the followers.
    fn roles(&self) -> [usize; 3] {
        let leader = self.members.until_leader();
        [0, 1, 2].map(|offset| (leader + offset) % 3)
    }
}

fn until_unready(member: &Member, reason: &str) {
    until(&format!("{} is unready with {reason}", member.pod), || {
        let response = request(member.health(), "GET", "/readyz", &[], "");
        response.status == 503 && response.json()["reasons"][0]["reason"] == reason
    });
    assert!(member.trouble(reason).is_some(), "{}", member.status());
}

/// Commits a new command, and waits until the member's application has it.
fn write(member: &Member) -> String {
    let id = uuid::Uuid::new_v4().to_string();
    member.commit(&id, &id);
    until_applied(member, &id);
    id
}

fn until_applied(member: &Member, id: &str) {
    until("the command is applied", || member.application.received().iter().any(|body| body == id));
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_member_that_is_cut_off_from_the_leader_is_unready_only_while_another_can_serve() {
    let mut group = FaultyGroup::start();
    let [leader, sick, other] = group.roles();
    group.cut(sick, leader);
    group.cut(leader, sick);
    let all = &group.members.all;
    until_unready(&all[sick], "CutOffFromLeader");
    let missed = write(&all[other]);
    assert!(all[leader].is_ready() && all[other].is_ready());

    group.heal(sick);
    group.heal(leader);
    group.members.until_ready();
    assert_eq!(all[sick].trouble("CutOffFromLeader"), None);
    until_applied(&all[sick], &missed);

    // It still receives entries, but cannot forward a write.
    group.cut(sick, leader);
    until_unready(&all[sick], "CutOffFromLeader");

    group.members.all[leader].kill();
    let all = &group.members.all;
    until("it serves local reads once nobody commits", || {
        assert!(all[other].is_ready(), "{}", all[other].status());
        all[sick].is_ready()
    });
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_member_with_a_hung_disk_is_unready_until_it_has_stored_the_commits() {
    let group = FaultyGroup::start();
    let [leader, sick, other] = group.roles();
    let all = &group.members.all;
    group.delay_syncs(sick, HOUR_MS);
    let missed = write(&all[leader]);
    until_unready(&all[sick], "DiskStalled");
    assert!(all[leader].is_ready() && all[other].is_ready());

    group.delay_syncs(sick, 0);
    group.members.until_ready();
    assert_eq!(all[sick].trouble("DiskStalled"), None);
    until_applied(&all[sick], &missed);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_leader_with_a_slow_disk_hands_over_once_a_majority_is_faster() {
    let group = FaultyGroup::start();
    let [leader, follower, other] = group.roles();
    let all = &group.members.all;
    let term = || all[other].status()["group"]["term"].as_u64().unwrap();
    let first_term = term();
    // Each write waits for the slow disk, so together they outlast the comparisons before a transfer.
    let write_many = |member: &Member| {
        for _ in 0..20 {
            write(member);
        }
    };
    group.delay_syncs(leader, 500);
    group.delay_syncs(follower, 500);
    write_many(&all[leader]);
    assert_eq!(term(), first_term, "another leader would wait for a slow disk too");

    group.delay_syncs(follower, 0);
    until("another member leads", || {
        write(&all[leader]);
        group.members.leader().is_some_and(|new| new != leader)
    });
    let second_term = term();
    write_many(&all[leader]);
    assert_eq!(term(), second_term, "leadership stays with a fast disk");
    assert!(all.iter().all(Member::is_ready));
}

/// An application that responds with 500 while `is_locked` is set.
fn shop(is_locked: Arc<AtomicBool>) -> Router {
    let order = move || async move {
        if is_locked.load(Ordering::SeqCst) { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
    };
    Router::new().route("/w", post(order))
}

#[test]
fn a_member_that_lacks_a_write_is_unready_only_while_another_has_every_write() {
    let locks = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let servers = locks.clone().map(|is_locked| Server::start(shop(is_locked)));
    let members = Members::fixed(2, Durability::Quorum, |document| {
        let rules = vec![Rule { methods: vec!["POST".into()], path_prefix: "/w".into() }];
        document.classes[0].mode = Mode::Replicate { rules, reads: Reads::Local };
    });
    for (member, server) in members.all.iter().zip(&servers) {
        member.reconfigure(|document| document.classes[0].port = server.port());
    }
    let members = members.running();
    let all = &members.all;
    let fail_write_in = |sick: usize| {
        locks[sick].store(true, Ordering::SeqCst);
        let key = sick.to_string();
        let response = post_until_result(all[1 - sick].proxy(), "/w", &[("idempotency-key", &key)], "");
        assert_eq!(response.status, 200);
        until("the write is found missing", || all[sick].trouble("WriteMissing").is_some());
        locks[sick].store(false, Ordering::SeqCst);
    };

    fail_write_in(0);
    until_unready(&all[0], "WriteMissing");
    assert!(all[1].is_ready());

    fail_write_in(1);
    until("both serve, because neither has every write", || {
        assert!(all[1].is_ready(), "{}", all[1].status());
        all[0].is_ready()
    });
}
