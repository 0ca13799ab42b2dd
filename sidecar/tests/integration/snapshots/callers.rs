//! An outcome keeps its caller in a snapshot.

use serde_json::json;

use super::fixture::{Stores, enable, endpoints};
use crate::support::client::request;

#[test]
fn only_its_caller_gets_an_outcome_after_a_restore_and_after_all_pods_restart() {
    let stores = Stores::new(3, |document| enable(document, 40, &endpoints()));
    stores.members.extend("proxies", json!({"a": {"dropHeaders": ["Authorization"]}}));
    for member in &stores.members.all {
        member.put("local-api-token", &"ab".repeat(32));
    }
    let mut stores = stores.running();
    let order = |stores: &Stores, n: usize, user: &str| {
        let headers = [("idempotency-key", "order"), ("authorization", user)];
        request(stores.members.all[n].proxy(), "POST", "/data/order", &headers, "x").status
    };
    let check = |stores: &mut Stores| {
        stores.until_equal();
        stores.members.until_ready();
        for n in 0..3 {
            assert_eq!([order(stores, n, "Basic ann"), order(stores, n, "Basic bob")], [200, 409]);
        }
    };
    assert_eq!(order(&stores, 0, "Basic ann"), 200);
    stores.expected.insert("order".into(), "x".into());

    stores.write_snapshots(3);
    stores.replace_from_snapshot(2);
    check(&mut stores);
    stores.restart_pods();
    check(&mut stores);
}
