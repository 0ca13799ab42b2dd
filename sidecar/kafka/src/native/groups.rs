//! Lists consumer groups and their committed offsets without joining them.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::admin_request::{Call, ResultEvent};
use super::error::{NativeError, text};
use crate::PARTITION;
use crate::client::Context;

/// Returns the names of all consumer groups visible to the client.
pub(crate) async fn groups(client: &Client<Context>, timeout: Duration) -> Result<Vec<String>, NativeError> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS;
    let call = Call::begin(client, operation, timeout, |client, options, queue| {
        // SAFETY: the client, options and queue outlive the call; the request copies the options.
        unsafe { c::rd_kafka_ListConsumerGroups(client, options, queue) }
    });
    names(&call.response().await?)
}

fn names(response: &ResultEvent) -> Result<Vec<String>, NativeError> {
    // SAFETY: `response` owns all data read here and outlives this function. Pointers are null-checked, and
    // array lengths come from librdkafka.
    unsafe {
        let result = response.result(c::rd_kafka_event_ListConsumerGroups_result, "ListConsumerGroups")?;
        let mut count = 0;
        let errors = c::rd_kafka_ListConsumerGroups_result_errors(result, &mut count);
        if count > 0 && !errors.is_null() {
            let code = Code::from(c::rd_kafka_error_code(*errors));
            return Err(NativeError::new(code, text(c::rd_kafka_error_string(*errors))));
        }
        let mut count = 0;
        let listed = c::rd_kafka_ListConsumerGroups_result_valid(result, &mut count);
        if listed.is_null() {
            return Ok(vec![]);
        }
        let listed = std::slice::from_raw_parts(listed, count);
        Ok(listed.iter().map(|group| text(c::rd_kafka_ConsumerGroupListing_group_id(*group))).collect())
    }
}

/// Returns the offset that `group` committed for partition 0 of `topic`, if any.
pub(crate) async fn committed(
    client: &Client<Context>,
    group: &str,
    topic: &str,
    timeout: Duration,
) -> Result<Option<i64>, NativeError> {
    let group = CString::new(group)?;
    let topic = CString::new(topic)?;
    let call = begin(client, &group, &topic, timeout);
    offset(&call.response().await?)
}

fn begin<'a>(client: &'a Client<Context>, group: &CString, topic: &CString, timeout: Duration) -> Call<'a> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPOFFSETS;
    Call::begin(client, operation, timeout, |client, options, queue| {
        let partitions = TopicPartitionList::new();
        // SAFETY: the strings and the list outlive the call and are copied into `request`. librdkafka copies
        // `request`, which is destroyed here.
        unsafe {
            c::rd_kafka_topic_partition_list_add(partitions.ptr(), topic.as_ptr(), PARTITION);
            let mut request = c::rd_kafka_ListConsumerGroupOffsets_new(group.as_ptr(), partitions.ptr());
            c::rd_kafka_ListConsumerGroupOffsets(client, &mut request, 1, options, queue);
            c::rd_kafka_ListConsumerGroupOffsets_destroy(request);
        }
    })
}

fn offset(response: &ResultEvent) -> Result<Option<i64>, NativeError> {
    // SAFETY: `response` owns all data read here and outlives this function. Pointers are null-checked, and
    // array lengths come from librdkafka.
    unsafe {
        let result =
            response.result(c::rd_kafka_event_ListConsumerGroupOffsets_result, "ListConsumerGroupOffsets")?;
        let mut count = 0;
        let groups = c::rd_kafka_ListConsumerGroupOffsets_result_groups(result, &mut count);
        if groups.is_null() || count != 1 {
            let detail = format!("expected one group in the response, got {count}");
            return Err(NativeError::new(Code::Fail, detail));
        }
        let error = c::rd_kafka_group_result_error(*groups);
        if !error.is_null() {
            let code = Code::from(c::rd_kafka_error_code(error));
            return match code {
                Code::GroupIdNotFound => Ok(None),
                code => Err(NativeError::new(code, text(c::rd_kafka_error_string(error)))),
            };
        }
        let partitions = c::rd_kafka_group_result_partitions(*groups);
        if partitions.is_null() || (*partitions).cnt < 1 {
            return Ok(None);
        }
        let partition = *(*partitions).elems;
        match Code::from(partition.err) {
            Code::NoError => Ok((partition.offset >= 0).then_some(partition.offset)),
            Code::UnknownTopicOrPartition => Ok(None),
            code => Err(NativeError::new(code, "list group offsets")),
        }
    }
}
