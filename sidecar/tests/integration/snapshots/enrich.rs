//! An enriched command keeps its values and its retries through restarts and restores, without the model.

use std::time::Duration;

use serde_json::json;

use super::fixture::{Stores, compacted, enable};
use crate::support::client::{TestResponse, request, until};
use crate::support::model::Model;

/// Pays through member `n`, always with the same id.
fn pay(stores: &Stores, n: usize, body: &str) -> TestResponse {
    let headers = [("idempotency-key", "payment"), ("content-type", "application/json")];
    let mut last = None;
    until("the payment has a result", || {
        let response = request(stores.members.all[n].proxy(), "POST", "/data/payment", &headers, body);
        !matches!(last.insert(response).status, 0 | 503 | 504)
    });
    last.unwrap()
}

#[test]
fn a_retry_gets_the_first_outcome_after_a_restore_and_a_restart_of_all_members() {
    let model = Model::start();
    let stores = Stores::new(3, |document| {
        enable(document, 40, &compacted());
        let upstream = model.upstream("model", Duration::from_secs(30));
        document.features.upstreams = vec![serde_json::from_value(upstream).unwrap()];
    });
    let enrich = json!([{"into": "/risk", "upstream": "model"}]);
    let rules = json!([{"methods": ["POST"], "pathPrefix": "/data/payment", "enrich": enrich}]);
    for member in &stores.members.all {
        member.extend("proxies", json!({"a": {"rules": rules}}));
    }
    let mut stores = stores.running();
    let first = pay(&stores, 0, "{}");
    let risk = model.calls().len();
    stores.expected.insert("payment".into(), format!(r#"{{"risk":{risk}.10}}"#));
    drop(model);
    let check_retries = |stores: &Stores| {
        let retry = pay(stores, 1, "{}");
        assert_eq!((&retry.body, retry.header("decree-duplicate")), (&first.body, Some("true")));
        assert_eq!(retry.header("decree-position"), first.header("decree-position"));
        assert_eq!(pay(stores, 1, r#"{"a": 1}"#).status, 409);
    };

    stores.write_snapshots(3);
    stores.until_purged(0);
    stores.replace(1);
    stores.until_equal();
    assert!(stores.snapshots(1)["restored"].is_number());
    check_retries(&stores);

    for member in &mut stores.members.all {
        member.kill();
    }
    for n in 0..3 {
        stores.restart_app(n);
    }
    stores.members.start();
    stores.until_equal();
    check_retries(&stores);
}
