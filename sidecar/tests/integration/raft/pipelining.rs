//! Appends and reads overlap between distant members. That must not let a deposed leader confirm a read, or a stalled
//! follower hold up the others.

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::command::Command;
use decree_wire::position::Position;
use tokio::time::sleep;

use super::group::{Group, address, append, command, read, shared};

const LATENCY: Duration = Duration::from_millis(5);
/// Long enough for a message to arrive and be handled. If it is not, the test checks less, and still passes.
const SETTLE: Duration = Duration::from_millis(60);

/// Adds latency, and sends enough requests for the members to notice. Returns the leader and the followers.
async fn move_apart(group: &Group) -> (usize, Vec<usize>) {
    group.network.set_latency(LATENCY);
    let leader = group.leader().await;
    for n in 0..20 {
        append(group.at(leader), n).await;
        let _ = group.at(leader).head().await;
    }
    sleep(SETTLE).await;
    (leader, (0..3).filter(|n| *n != leader).collect())
}

/// Starts `request` on the leader, and holds back the followers' responses. They then elect another leader, which commits
/// an entry. The old leader gets the responses, one after the other, during a read that must see that entry.
async fn assert_late_responses_confirm_no_read(request: impl FnOnce(&Group, usize)) {
    let group = Group::of(3).await;
    let (leader, followers) = move_apart(&group).await;
    for follower in &followers {
        group.network.hold(&address(*follower), &address(leader));
    }
    request(&group, leader);
    sleep(SETTLE).await;
    group.cut_off(leader);
    let position = append(group.at(group.leader_except(leader).await), "new leader").await;
    let release = async {
        for follower in &followers {
            sleep(SETTLE).await;
            group.network.release(&address(*follower), &address(leader));
        }
        sleep(SETTLE).await;
        group.network.heal();
    };
    let (head, ()) = tokio::join!(group.at(leader).head(), release);
    assert!(
        head.as_ref().is_ok_and(|head| *head > position),
        "{position} was acknowledged, the head is {head:?}"
    );
    group.close().await;
}

/// The first response commits the entry. openraft takes the second for that of the commit index update that follows.
#[tokio::test(flavor = "multi_thread")]
async fn the_response_to_an_earlier_append_confirms_no_read_on_a_deposed_leader() {
    assert_late_responses_confirm_no_read(|group, leader| {
        let log = shared(group.at(leader));
        group.run_at(leader, async move { drop(log.append(&command("old leader")).await) });
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_on_a_deposed_leader_does_not_join_an_earlier_one() {
    assert_late_responses_confirm_no_read(|group, leader| {
        let log = shared(group.at(leader));
        group.run_at(leader, async move { drop(log.head().await) });
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_follower_gets_one_window_and_holds_up_no_commit_or_read() {
    let group = Group::without_elections(3, 0).await;
    let (leader, followers) = move_apart(&group).await;
    let stalled = address(followers[0]);
    let halted = group.halt(followers[0]);
    let large = NewEntry::Command(Command { payload: Bytes::from(vec![1; 256 << 10]), ..Command::default() });
    let mut last = Position(0);
    for _ in 0..40 {
        last = group.at(leader).append(&large).await.unwrap();
        assert!(group.at(followers[1]).head().await.unwrap() > last);
    }
    // Eight entries fill the window, and each may be followed by a commit index update.
    let deepest = group.network.sent(&stalled).deepest;
    assert!((2..=17).contains(&deepest), "{deepest} requests were in flight");
    drop(halted);
    assert_eq!(read(group.at(followers[0]), last, last.next()).await.len(), 1);
    group.close().await;
}
