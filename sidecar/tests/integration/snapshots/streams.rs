//! A response that never ends is stopped at the same event in every replica, replay and restore.

use serde_json::json;

use super::fixture::{Stores, compacted, enable};

#[test]
fn an_endless_stream_is_stopped_and_blocks_no_replay_or_restore() {
    let stores = Stores::new(3, |document| enable(document, 40, &compacted()));
    let set_timeout = |stores: &Stores, n: usize, milliseconds: u64| {
        stores.members.all[n].extend("streams", json!({"a": {"idleTimeoutMs": milliseconds}}));
    };
    // The others follow the log, however long they would wait themselves.
    set_timeout(&stores, 0, 1000);
    let mut stores = stores.running();
    let [first, retry] = [(); 2].map(|()| stores.send(1, "POST", "subscription", "stream", ""));
    assert_eq!(retry.header("decree-stream-stopped"), Some("2"));
    for response in [first, retry] {
        assert!(response.body.contains("data: 2") && !response.body.ends_with("0\r\n\r\n"), "{response:?}");
    }
    let message = stores.members.all[1].trouble("StreamStopped").unwrap();
    assert!(message.contains("(POST /data/stream)"), "{message}");
    stores.expected.insert("stream".into(), "xx".into());
    stores.write(3);
    stores.restart_app(2);
    stores.until_equal();

    stores.write_snapshots(2);
    stores.replace_from_snapshot(1);
    assert!((0..3).all(|n| !stores.has_trouble(n, "NotDeterministic")));
}
