//! Lists a cluster's brokers, and adds bootstrap servers.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::bindings as c;
use rdkafka::client::Client;

use super::admin_request::Call;
use super::error::NativeError;
use crate::client::Context;

/// Returns the IDs of the live brokers. A metadata request would also list all topics, or auto-create the one
/// it names.
pub(crate) async fn brokers(client: &Client<Context>, timeout: Duration) -> Result<Vec<i32>, NativeError> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER;
    let call = Call::begin(client, operation, timeout, |client, options, queue| {
        // SAFETY: the client, options and queue outlive the call.
        unsafe { c::rd_kafka_DescribeCluster(client, options, queue) }
    });
    let response = call.response().await?;
    let mut ids = Vec::new();
    // SAFETY: `response` owns the result and its nodes; the array has `count` elements.
    unsafe {
        let result = response.result(c::rd_kafka_event_DescribeCluster_result, "DescribeCluster")?;
        let mut count = 0;
        let nodes = c::rd_kafka_DescribeCluster_result_nodes(result, &mut count);
        for index in 0..count {
            ids.push(c::rd_kafka_Node_id(*nodes.add(index)));
        }
    }
    Ok(ids)
}

/// Adds comma-separated addresses to the client's bootstrap servers, for the rest of its life.
pub(crate) fn add_brokers<C: ClientContext>(client: &Client<C>, addresses: &str) {
    let Ok(addresses) = CString::new(addresses) else { return };
    // SAFETY: the client and the string outlive the call, which copies the string.
    unsafe { c::rd_kafka_brokers_add(client.native_ptr(), addresses.as_ptr()) };
}
