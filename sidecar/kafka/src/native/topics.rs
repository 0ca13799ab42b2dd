//! Describes and creates topics, including their IDs and authorized operations.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::admin_request::{Call, ResultEvent};
use super::error::{NativeError, strings, text};
use crate::client::Context;
use crate::topic::{NewTopic, Right, Topic, to_url_safe_base64};

/// Describes a topic. Returns `None` if the broker does not know it.
pub(crate) async fn describe_topic(
    client: &Client<Context>,
    name: &str,
    timeout: Duration,
) -> Result<Option<Topic>, NativeError> {
    let name = CString::new(name)?;
    let call = begin_describe(client, &name, DescribeMode::Metadata, timeout);
    match parse_describe_result(&call.response().await?) {
        Ok(topic) => Ok(Some(topic)),
        Err(error) if error.code == Code::UnknownTopicOrPartition => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the operations that the client may perform on the topic, or `None` if the broker does not report
/// them.
pub(crate) async fn topic_rights(
    client: &Client<Context>,
    name: &str,
    timeout: Duration,
) -> Result<Option<Vec<Right>>, NativeError> {
    let name = CString::new(name)?;
    let call = begin_describe(client, &name, DescribeMode::WithAcls, timeout);
    parse_authorized_operations(&call.response().await?)
}

/// What to include in a topic description. Authorized operations are optional because each costs the broker
/// an ACL scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DescribeMode {
    Metadata,
    WithAcls,
}

fn begin_describe<'a>(
    client: &'a Client<Context>,
    name: &CString,
    mode: DescribeMode,
    timeout: Duration,
) -> Call<'a> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    Call::begin(client, operation, timeout, |client, options, queue| {
        let mut names = [name.as_ptr()];
        // SAFETY: the names outlive the call and are copied into the collection. The request copies the
        // collection, which is destroyed here. The option is valid for this operation, and
        // `rd_kafka_error_destroy` accepts null.
        unsafe {
            if mode == DescribeMode::WithAcls {
                let options = options.cast_mut();
                c::rd_kafka_error_destroy(c::rd_kafka_AdminOptions_set_include_authorized_operations(
                    options, 1,
                ));
            }
            let topics = c::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), names.len());
            c::rd_kafka_DescribeTopics(client, topics, options, queue);
            c::rd_kafka_TopicCollection_destroy(topics);
        }
    })
}

/// Returns the single topic description in `response`, valid as long as `response` is.
fn description(response: &ResultEvent) -> Result<*const c::rd_kafka_TopicDescription_t, NativeError> {
    // SAFETY: `response` owns all data read here and outlives this function. Pointers are null-checked, and
    // array lengths come from librdkafka.
    unsafe {
        let result = response.result(c::rd_kafka_event_DescribeTopics_result, "DescribeTopics")?;
        let mut count = 0;
        let topics = c::rd_kafka_DescribeTopics_result_topics(result, &mut count);
        if topics.is_null() || count != 1 {
            let detail = format!("expected one topic in the response, got {count}");
            return Err(NativeError::new(Code::Fail, detail));
        }
        let topic = *topics;
        let error = c::rd_kafka_TopicDescription_error(topic);
        if !error.is_null()
            && c::rd_kafka_error_code(error) != c::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
        {
            return Err(NativeError::new(
                Code::from(c::rd_kafka_error_code(error)),
                text(c::rd_kafka_error_string(error)),
            ));
        }
        Ok(topic)
    }
}

fn parse_authorized_operations(response: &ResultEvent) -> Result<Option<Vec<Right>>, NativeError> {
    let topic = description(response)?;
    // SAFETY: as in `description`. librdkafka lists only operations from its own header, so all enum values
    // are valid.
    unsafe {
        let mut count = 0;
        let operations = c::rd_kafka_TopicDescription_authorized_operations(topic, &mut count);
        if operations.is_null() {
            return Ok(None);
        }
        let operations = std::slice::from_raw_parts(operations, count);
        Ok(Some(operations.iter().filter_map(|operation| right(*operation)).collect()))
    }
}

fn right(operation: c::rd_kafka_AclOperation_t) -> Option<Right> {
    match operation {
        c::rd_kafka_AclOperation_t::RD_KAFKA_ACL_OPERATION_READ => Some(Right::Read),
        c::rd_kafka_AclOperation_t::RD_KAFKA_ACL_OPERATION_WRITE => Some(Right::Write),
        _ => None,
    }
}

fn parse_describe_result(response: &ResultEvent) -> Result<Topic, NativeError> {
    let topic = description(response)?;
    // SAFETY: as in `description`.
    unsafe {
        let mut partitions = 0;
        let infos = c::rd_kafka_TopicDescription_partitions(topic, &mut partitions);
        let mut replication = 0;
        let mut has_leader = false;
        if !infos.is_null() && partitions > 0 {
            c::rd_kafka_TopicPartitionInfo_replicas(*infos, &mut replication);
            has_leader = !c::rd_kafka_TopicPartitionInfo_leader(*infos).is_null();
        }
        Ok(Topic {
            id: to_url_safe_base64(&text(c::rd_kafka_Uuid_base64str(c::rd_kafka_TopicDescription_topic_id(
                topic,
            )))),
            partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
            replication: i32::try_from(replication).unwrap_or(i32::MAX),
            has_leader,
        })
    }
}

/// Creates a topic. rdkafka's wrapper is not used because it drops the broker's error message.
pub(crate) async fn create_topic(
    client: &Client<Context>,
    name: &str,
    topic: &NewTopic,
    timeout: Duration,
) -> Result<(), NativeError> {
    let name = CString::new(name)?;
    let entries = strings(&topic.config)?;
    let call = begin_create(client, &name, topic, &entries, CreateMode::Create, timeout)?;
    parse_create_result(&call.response().await?)
}

/// Returns whether the controller knows the topic. Broker metadata may be stale, so this sends a
/// validate-only create request, which only the controller handles.
pub(crate) async fn is_taken(
    client: &Client<Context>,
    name: &str,
    timeout: Duration,
) -> Result<bool, NativeError> {
    let name = CString::new(name)?;
    // -1 selects the brokers' default replication factor. They may enforce a minimum.
    let topic = NewTopic { partitions: 1, replication: -1, config: [].into() };
    let call = begin_create(client, &name, &topic, &[], CreateMode::ValidateOnly, timeout)?;
    match parse_create_result(&call.response().await?) {
        Ok(()) => Ok(false),
        Err(error) if error.code == Code::TopicAlreadyExists => Ok(true),
        // Creation policies and the number of live brokers are checked only if the name is free.
        Err(NativeError { code: Code::PolicyViolation | Code::InvalidReplicationFactor, .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a create request takes effect or is only validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CreateMode {
    Create,
    ValidateOnly,
}

fn begin_create<'a>(
    client: &'a Client<Context>,
    name: &CString,
    topic: &NewTopic,
    entries: &[(CString, CString)],
    mode: CreateMode,
    timeout: Duration,
) -> Result<Call<'a>, NativeError> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATETOPICS;
    let mut error = [0; 256];
    // SAFETY: the name outlives the call and is copied; the buffer length is correct.
    let native = unsafe {
        c::rd_kafka_NewTopic_new(
            name.as_ptr(),
            topic.partitions,
            topic.replication,
            error.as_mut_ptr(),
            error.len(),
        )
    };
    if native.is_null() {
        // SAFETY: librdkafka wrote a terminated string into the buffer.
        return Err(NativeError::new(Code::InvalidArgument, unsafe { text(error.as_ptr()) }));
    }
    Ok(Call::begin(client, operation, timeout, |client, options, queue| {
        let mut native = native;
        // SAFETY: the strings outlive the call and are copied into the topic. The request copies the topic,
        // which is destroyed here. `set_config` fails only for an empty name, which the broker also rejects.
        // `validate_only` is valid for this operation, and the buffer length is correct.
        unsafe {
            if mode == CreateMode::ValidateOnly {
                let options = options.cast_mut();
                let mut error = [0; 128];
                c::rd_kafka_AdminOptions_set_validate_only(options, 1, error.as_mut_ptr(), error.len());
            }
            for (key, value) in entries {
                c::rd_kafka_NewTopic_set_config(native, key.as_ptr(), value.as_ptr());
            }
            c::rd_kafka_CreateTopics(client, &mut native, 1, options, queue);
            c::rd_kafka_NewTopic_destroy(native);
        }
    }))
}

fn parse_create_result(response: &ResultEvent) -> Result<(), NativeError> {
    // SAFETY: as in `description`.
    unsafe {
        let result = response.result(c::rd_kafka_event_CreateTopics_result, "CreateTopics")?;
        let mut count = 0;
        let topics = c::rd_kafka_CreateTopics_result_topics(result, &mut count);
        for index in 0..count {
            let topic = *topics.add(index);
            match Code::from(c::rd_kafka_topic_result_error(topic)) {
                Code::NoError => (),
                code => {
                    return Err(NativeError::new(code, text(c::rd_kafka_topic_result_error_string(topic))));
                }
            }
        }
    }
    Ok(())
}
