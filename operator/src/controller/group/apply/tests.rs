//! Tests concurrent status writes by two operators against a fake API server with optimistic concurrency.

use std::future::ready;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::{Json, Router, routing};
use decree_crds::group::ConsensusGroupSpec;
use kube::Resource;
use parking_lot::Mutex;

use super::*;
use crate::kubernetes::client::client_of;

/// Serves one group. Rejects a patch with a stale resource version, and accepts a patch without one.
async fn api_server(name: &GroupName, group: &ConsensusGroup) -> Client {
    let held = Arc::new(Mutex::new(json!(group)));
    let patch = move |Json(patch): Json<Value>| {
        let mut held = held.lock();
        let version = held["metadata"]["resourceVersion"].clone();
        let seen = &patch["metadata"]["resourceVersion"];
        if !seen.is_null() && *seen != version {
            let refused = json!({"kind": "Status", "status": "Failure", "reason": "Conflict", "code": 409});
            return ready((StatusCode::CONFLICT, Json(refused)));
        }
        json_patch::merge(&mut held, &patch);
        let next = version.as_str().unwrap().parse::<u64>().unwrap() + 1;
        held["metadata"]["resourceVersion"] = json!(next.to_string());
        ready((StatusCode::OK, Json(held.clone())))
    };
    let groups = ConsensusGroup::url_path(&(), Some(&name.namespace));
    let app = Router::new().route(&format!("{groups}/{}/status", name.name), routing::patch(patch));
    client_of(app).await
}

#[tokio::test]
async fn of_two_operators_that_saw_the_same_one_decides_how_a_group_begins_and_one_has_it_begin() {
    let name = GroupName { namespace: "shop".into(), name: "policy".into() };
    let mut seen = ConsensusGroup::new(&name.name, ConsensusGroupSpec::default());
    seen.metadata.uid = Some("u".into());
    seen.metadata.resource_version = Some("7".into());
    let client = api_server(&name, &seen).await;
    let write = async |seen: &ConsensusGroup, genesis: Value| {
        compare_and_swap_uncached(&client, &name, seen, json!({"genesis": genesis})).await.unwrap()
    };
    let decided_on = write(&seen, json!({"incarnation": "one"})).await.unwrap();
    assert_eq!(write(&seen, json!({"incarnation": "two"})).await, None, "the other has decided");
    let begun = write(&decided_on, json!({"asked": 1})).await.unwrap();
    assert_eq!(write(&decided_on, json!({"asked": 1})).await, None, "the other has it begin");
    let genesis = decided(&begun).unwrap();
    assert_eq!((genesis.incarnation.as_str(), genesis.asked), ("one", 1));
}
