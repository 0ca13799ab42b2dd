//! Replays are checked against the statuses in the log.

use super::fixture::Stores;
use crate::support::client::request;
use crate::wait::{until, until_some};

#[test]
fn a_replay_that_fails_an_acknowledged_command_halts_until_the_mismatch_is_accepted() {
    let mut stores = Stores::new(3, |_| {}).running();
    stores.write(3);
    // Like a generated ID, this exists only in the replica that the client reaches.
    stores.app(1).state.data.lock().insert("generated".into(), String::new());
    let position =
        stores.send(1, "DELETE", "update", "generated", "").header("decree-position").unwrap().to_owned();
    until("the record", || stores.members.all[1].status()["proposals"]["unrecorded"].is_null());
    stores.restart_pods();

    let expected = format!("position {position} (DELETE /data/generated) had status 200, but got 404");
    let mut message = String::new();
    for (n, member) in stores.members.all.iter_mut().enumerate() {
        until("the halt", || member.trouble("HistoryMismatch").is_some());
        if n == 0 {
            member.kill();
            member.start();
        }
        // A restarted sidecar briefly reports that it is catching up, so a second read could miss the halt.
        message =
            until_some("the halt, also after a restart of the sidecar", || member.trouble("HistoryMismatch"));
        assert!(message.contains(&expected));
        assert_eq!(request(member.health(), "GET", "/readyz", &[], "").status, 503);
    }
    let accepted: u64 = message.rsplit('=').next().unwrap().parse().unwrap();
    stores.members.extend("acceptReplay", accepted.into());
    stores.members.until_ready();
    stores.write(3);
    stores.replace(2);
    stores.until_equal();
}

#[test]
fn an_agent_is_not_ready_with_a_new_empty_application() {
    let mut stores = Stores::new(1, |_| {}).running();
    stores.write(3);
    for _ in 0..3 {
        stores.until_equal();
        stores.restart_app(0);
        stores.members.until_ready();
        assert_eq!(stores.app(0).data(), stores.expected);
    }
}
