//! Tests of what begins and ends a dispute.

use super::*;

fn digest(position: u64) -> Point {
    Point { position: Position(position), aspect: Aspect::Digest }
}

fn state(position: u64) -> Point {
    Point { position: Position(position), aspect: Aspect::State }
}

/// An instance from which these agents differ at position 5, with these digests.
fn differing(others: &[(&str, u64)]) -> Peers {
    let mut peers = Peers::new(None);
    for (agent, value) in others {
        peers.differ(agent, digest(5), *value);
    }
    peers
}

/// `None` without a dispute.
fn is_outvoted(peers: &Peers) -> Option<bool> {
    peers.dispute().map(|dispute| dispute.is_outvoted)
}

#[test]
fn any_difference_is_a_dispute_but_only_a_majority_that_agrees_outvotes() {
    assert_eq!(is_outvoted(&differing(&[])), None);
    assert_eq!(is_outvoted(&differing(&[("b", 8), ("b", 8)])), Some(false));
    assert_eq!(is_outvoted(&differing(&[("b", 8), ("c", 9)])), Some(false));
    assert_eq!(is_outvoted(&differing(&[("b", 8), ("c", 8)])), Some(true));
}

#[tokio::test(start_paused = true)]
async fn neither_absent_peers_nor_a_restart_of_the_sidecar_ends_a_dispute() {
    let before = differing(&[("b", 8), ("c", 8)]).dispute();
    let mut peers = Peers::new(before.clone());
    for _ in 0..10 {
        peers.asked();
        tokio::time::advance(OVERRULED_RETENTION).await;
    }
    assert_eq!(peers.dispute(), before);
}

#[test]
fn a_rebuilt_or_a_new_pod_ends_a_tie_once_it_agrees_on_the_disputed_position() {
    for agent in ["b", "new"] {
        let mut peers = differing(&[("b", 8)]);
        peers.agree(agent, digest(4));
        assert_eq!(is_outvoted(&peers), Some(false));
        peers.agree(agent, digest(5));
        assert_eq!(is_outvoted(&peers), None);
    }
}

#[test]
fn an_overruled_agent_disputes_nothing_until_it_has_been_rebuilt() {
    let mut peers = differing(&[("b", 8)]);
    peers.agree("c", digest(5));
    peers.differ("b", digest(6), 9);
    assert_eq!(is_outvoted(&peers), None);
    peers.agree("b", digest(7));
    peers.differ("b", digest(8), 10);
    assert_eq!(is_outvoted(&peers), Some(false));
}

#[test]
fn two_agents_overrule_two_others_only_if_those_are_gone() {
    for are_gone in [false, true] {
        let mut peers = differing(&[("b", 8), ("c", 8)]);
        for _ in 0..=MAX_UNANSWERED {
            peers.asked();
            peers.agree("d", digest(5));
            if !are_gone {
                peers.differ("b", digest(5), 8);
                peers.differ("c", digest(5), 8);
            }
        }
        assert_eq!(is_outvoted(&peers), (!are_gone).then_some(false));
    }
}

#[test]
fn equal_digests_end_a_dispute_about_the_state_only_without_a_state_check() {
    for (agreed, has_state_check, ends) in
        [(digest(6), true, false), (state(6), true, true), (digest(6), false, true)]
    {
        let mut peers = Peers::new(None);
        peers.differ("b", state(5), 8);
        peers.has_state_check = has_state_check;
        peers.agree("b", agreed);
        assert_eq!(peers.dispute().is_none(), ends, "{agreed:?}");
    }
}

#[test]
fn a_state_that_changed_by_itself_needs_a_new_agreement() {
    let mut peers = Peers::new(None);
    peers.agree("b", state(5));
    peers.state_changed("a", Position(5));
    peers.asked();
    assert_eq!(is_outvoted(&peers), Some(false));
    peers.agree("b", state(5));
    assert_eq!(is_outvoted(&peers), None);
}

#[test]
fn the_stored_form_is_pinned() {
    let stored = r#"{"V1":{"pods":{"b":{"position":5,"aspect":"Digest"}},"isOutvoted":false}}"#;
    let StoredDispute::V1(dispute) = serde_json::from_str(stored).unwrap();
    assert_eq!(Some(dispute), differing(&[("b", 8)]).dispute());
}

#[test]
fn the_stored_form_of_doubts_is_pinned() {
    let stored = r#"{"V1":{"change":{"message":"m","onlyAdds":true},"notReproduced":5}}"#;
    let parsed: doubts::StoredDoubts = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
}
