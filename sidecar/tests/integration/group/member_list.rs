//! A standalone group follows edits of its list of members, and reports its health without the operator.

use decree_wire::document::group::FixedMember;

use crate::support::authority::{When, peer};
use crate::support::member::{Member, Members, static_group};
use crate::wait::{until, until_some};

const MISSING: &str = "decree_raft_voters_missing";
const UNLISTED: &str = "decree_raft_voters_unlisted";

/// Gives the `readers` a list of the `listed` members, at their current addresses.
fn set_list(members: &Members, readers: &[usize], listed: &[usize]) {
    let entry =
        |member: &Member| FixedMember { pod: member.pod.clone(), address: member.peers().to_string() };
    let list: Vec<_> = listed.iter().map(|n| entry(&members.all[*n])).collect();
    for n in readers {
        members.all[*n].reconfigure(|document| static_group(document).members.clone_from(&list));
    }
}

#[test]
fn a_group_follows_new_addresses_even_if_all_change_at_once() {
    let mut members = Members::new(3).running();
    members.all[0].commit("before", "before");
    members.kill();
    for member in &mut members.all {
        member.change_peer_port();
    }
    set_list(&members, &[0, 1, 2], &[0, 1, 2]);
    members.start();
    members.all[0].commit_after_kill("moved", "moved");
    members.until_applied(&["before", "moved"]);

    let leader = members.until_leader();
    members.all[leader].kill();
    members.all[(leader + 1) % 3].commit("after", "after");
}

#[test]
fn a_missing_voter_is_reported_until_the_list_has_its_new_address() {
    let mut members = Members::new(3).running();
    members.all[2].kill();
    let expected = format!("a-2 does not respond at {}", members.all[2].peers());
    members.all[2].change_peer_port();
    members.all[2].start();
    for member in &members.all[..2] {
        until("the report", || member.trouble("VotersMissing").is_some_and(|why| why.contains(&expected)));
        until("the metric", || member.metric(MISSING) == Some(1.0));
    }

    set_list(&members, &[0, 1, 2], &[0, 1, 2]);
    members.all[0].commit("moved", "moved");
    members.until_applied(&["moved"]);
    for member in &members.all {
        until("the report ends", || {
            member.trouble("VotersMissing").is_none() && member.metric(MISSING) == Some(0.0)
        });
    }
}

#[test]
fn a_replaced_name_is_reported_until_all_lists_agree_and_is_then_removed() {
    let mut members = Members::new(4);
    set_list(&members, &[0, 1, 2], &[0, 1, 2]);
    for member in &mut members.all[..3] {
        member.start();
    }
    until("three members vote", || members.voters() == 3);
    members.all[2].kill();
    // The new member's own list still has all four names.
    set_list(&members, &[0, 1], &[0, 1, 3]);
    members.all[3].start();
    let report = until_some("the report", || members.all[0].trouble("VotersUnlisted"));
    assert!(report.contains("quorum: a-2."), "{report}");
    assert_eq!(members.all[0].metric(UNLISTED), Some(1.0));
    until("the new name votes beside the old one", || members.voters() == 4);

    set_list(&members, &[3], &[0, 1, 3]);
    for n in [0, 1, 3] {
        let member = &members.all[n];
        until("the old name is removed", || !member.status()["group"]["members"].to_string().contains("a-2"));
        until("the report ends", || {
            member.trouble("VotersUnlisted").is_none() && member.metric(UNLISTED) == Some(0.0)
        });
    }
    members.all[1].kill();
    members.all[0].commit("after", "after");
}

#[test]
fn a_list_that_replaces_all_voters_is_refused_until_it_keeps_one() {
    let mut members = Members::new(2);
    set_list(&members, &[0], &[0]);
    members.all[0].start();
    until("the first member votes", || members.voters() == 1);
    set_list(&members, &[0], &[1]);
    let report = until_some("the report", || members.all[0].trouble("MembersRefused"));
    assert!(report.contains("empty group"), "{report}");
    members.all[0].commit("first", "first");
    assert!(members.all[0].trouble("VotersUnlisted").is_none(), "the previous list is in use");

    set_list(&members, &[0], &[0, 1]);
    members.all[1].start();
    until("both vote", || members.voters() == 2);
    set_list(&members, &[0, 1], &[1]);
    until_some("the list is in use", || members.all[0].trouble("VotersUnlisted"));
    assert_eq!(members.all[0].trouble("MembersRefused"), None);
    members.until_applied(&["first"]);
}

#[test]
fn a_certificate_that_expires_soon_is_reported_until_it_is_replaced() {
    const YEAR_2120: f64 = 4_733_510_400.0;
    let members = Members::new(1);
    members.certify_as(0, &peer("a-0"), When::UntilTomorrow);
    let members = members.running();
    let member = &members.all[0];
    let label = r#"reason="CertificateExpiring"} 1"#;
    until_some("the report", || member.trouble("CertificateExpiring"));
    assert!(member.metrics().contains(label));

    members.certify(0);
    until("the report ends", || member.trouble("CertificateExpiring").is_none());
    assert!(!member.metrics().contains(label));
    assert_eq!(member.metric("decree_peer_certificate_expiry_timestamp_seconds"), Some(YEAR_2120));
    assert_eq!(member.status()["group"]["certificateExpires"], "2120-01-01T00:00:00.000Z");
}

#[test]
fn a_dispute_is_reported_until_the_application_is_rebuilt() {
    let mut members = Members::new(3).running();
    members.all[2].application.diverge();
    members.all[0].commit("first", "first");
    until_some("the report", || members.all[2].trouble("Disputed"));
    assert_eq!(members.all[2].metric("decree_disputed"), Some(1.0));

    members.all[2].restart_application();
    members.until_applied(&["first"]);
    for member in &members.all {
        until("the report ends", || {
            member.trouble("Disputed").is_none() && member.metric("decree_disputed") == Some(0.0)
        });
    }
}
