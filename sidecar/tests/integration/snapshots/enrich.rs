//! An enriched command keeps its values and its retries through restarts and restores, without the model.

use std::time::Duration;

use serde_json::json;

use super::fixture::{Stores, compacted, enable};
use crate::support::client::{TestResponse, post_until_result};
use crate::support::model::Model;

/// Pays through member `n`, always with the same id.
fn pay(stores: &Stores, n: usize, body: &str) -> TestResponse {
    let headers = [("idempotency-key", "payment"), ("content-type", "application/json")];
    post_until_result(stores.members.all[n].proxy(), "/data/payment", &headers, body)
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
    stores.members.extend("proxies", json!({"a": {"rules": rules}}));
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
    stores.replace_from_snapshot(1);
    check_retries(&stores);

    stores.restart_pods();
    stores.until_equal();
    check_retries(&stores);
}
