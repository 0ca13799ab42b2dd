//! Snapshots stay reachable after the bucket or the prefix has changed.

use serde_json::{Value, json};

use super::fixture::{Stores, compacted, enable, endpoints};
use crate::support::s3::{Conditions, S3Server};
use crate::wait::until;

#[test]
fn the_previous_bucket_is_used_until_the_new_one_has_the_snapshots() {
    relocate(&compacted(), |stores| {
        stores.write_snapshots(2);
        stores.until_purged(0);
        // The status shows a purge before it is on disk, so a kill could undo it. The log's writes keep their order.
        stores.write(1);
    });
}

#[test]
fn a_whole_log_does_not_replace_a_snapshot_that_may_be_an_origin() {
    relocate(&endpoints(), |stores| {
        stores.write_snapshots(1);
        assert_eq!(stores.members.all[0].status()["group"]["first"], 0);
    });
}

fn relocate(source: &Value, prepare: impl Fn(&mut Stores)) {
    let old = S3Server::start(Conditions::Enforced);
    let new = S3Server::start(Conditions::Enforced);
    let stores = Stores::new(1, |document| enable(document, 40, source));
    old.configure(&stores.members.all[0]);
    let mut stores = stores.running();
    prepare(&mut stores);

    stores.members.all[0].kill();
    new.refuse_puts_of(Some(""));
    new.configure(&stores.members.all[0]);
    stores.members.all[0].extend("previousBuckets", json!([old.bucket()]));
    stores.restart_app(0);
    stores.members.start();
    stores.until_equal();
    until("the warning", || stores.has_trouble(0, "SnapshotsMoving"));
    let message = stores.members.all[0].trouble("SnapshotsMoving").unwrap();
    assert!(
        message.contains(&old.bucket().location()) && !stores.has_trouble(0, "SnapshotsMoved"),
        "{message}"
    );

    new.refuse_puts_of(None);
    until("the copy", || {
        stores.has_trouble(0, "SnapshotsMoved") && !stores.has_trouble(0, "SnapshotsMoving")
    });
    drop(old);
    stores.restart_app(0);
    stores.until_equal();
    stores.write_snapshots(1);
}
