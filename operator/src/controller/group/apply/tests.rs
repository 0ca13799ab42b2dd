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
    let stored = Arc::new(Mutex::new(json!(group)));
    let patch = move |Json(patch): Json<Value>| {
        let mut stored = stored.lock();
        let version = stored["metadata"]["resourceVersion"].clone();
        let observed = &patch["metadata"]["resourceVersion"];
        if !observed.is_null() && *observed != version {
            let conflict = json!({"kind": "Status", "status": "Failure", "reason": "Conflict", "code": 409});
            return ready((StatusCode::CONFLICT, Json(conflict)));
        }
        json_patch::merge(&mut stored, &patch);
        let next = version.as_str().unwrap().parse::<u64>().unwrap() + 1;
        stored["metadata"]["resourceVersion"] = json!(next.to_string());
        ready((StatusCode::OK, Json(stored.clone())))
    };
    let groups = ConsensusGroup::url_path(&(), Some(&name.namespace));
    let app = Router::new().route(&format!("{groups}/{}/status", name.name), routing::patch(patch));
    client_of(app).await
}

#[tokio::test]
async fn only_one_of_two_concurrent_operators_records_the_genesis_or_starts_the_group() {
    let name = GroupName { namespace: "shop".into(), name: "policy".into() };
    let mut observed = ConsensusGroup::new(&name.name, ConsensusGroupSpec::default());
    observed.metadata.uid = Some("u".into());
    observed.metadata.resource_version = Some("7".into());
    let client = api_server(&name, &observed).await;
    let write = async |observed: &ConsensusGroup, genesis: Value| {
        compare_and_swap_uncached(&client, &name, observed, json!({"genesis": genesis})).await.unwrap()
    };
    let with_genesis = write(&observed, json!({"incarnation": "one"})).await.unwrap();
    assert_eq!(write(&observed, json!({"incarnation": "two"})).await, None, "the other recorded it first");
    let started = write(&with_genesis, json!({"asked": 1})).await.unwrap();
    assert_eq!(write(&with_genesis, json!({"asked": 1})).await, None, "the other started it first");
    let genesis = stored_genesis(&started).unwrap();
    assert_eq!((genesis.incarnation.as_str(), genesis.asked), ("one", 1));
}
