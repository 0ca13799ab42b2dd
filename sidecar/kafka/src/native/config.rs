//! Reads and incrementally alters topic configuration.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::time::Duration;

use rdkafka::bindings as c;
use rdkafka::client::Client;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::admin_request::{Call, ResultEvent};
use super::error::{NativeError, strings, text};
use crate::client::Context;
use crate::topic::ConfigEntry;

/// Returns all configuration entries, including defaults, from `broker` or else the reported controller.
///
/// rdkafka's wrapper is not used because it drops errors and returns an empty result.
pub(crate) async fn topic_config(
    client: &Client<Context>,
    name: &str,
    broker: Option<i32>,
    timeout: Duration,
) -> Result<BTreeMap<String, ConfigEntry>, NativeError> {
    let name = CString::new(name)?;
    let broker = broker.map(|id| CString::new(id.to_string())).transpose()?;
    let call = begin_describe(client, &name, broker.as_deref(), timeout);
    parse_describe_result(&call.response().await?)
}

fn begin_describe<'a>(
    client: &'a Client<Context>,
    name: &CStr,
    broker: Option<&CStr>,
    timeout: Duration,
) -> Call<'a> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
    Call::begin(client, operation, timeout, |client, options, queue| {
        // SAFETY: the names outlive the call and are copied into the resources. The request copies the
        // resources, which are destroyed here. A broker resource makes librdkafka send the request to that
        // broker.
        unsafe {
            let mut resources = vec![c::rd_kafka_ConfigResource_new(TOPIC, name.as_ptr())];
            resources.extend(broker.map(|id| c::rd_kafka_ConfigResource_new(BROKER, id.as_ptr())));
            c::rd_kafka_DescribeConfigs(client, resources.as_mut_ptr(), resources.len(), options, queue);
            for resource in resources {
                c::rd_kafka_ConfigResource_destroy(resource);
            }
        }
    })
}

fn parse_describe_result(response: &ResultEvent) -> Result<BTreeMap<String, ConfigEntry>, NativeError> {
    let topic_source = c::rd_kafka_ConfigSource_t::RD_KAFKA_CONFIG_SOURCE_DYNAMIC_TOPIC_CONFIG;
    let mut config = BTreeMap::new();
    // SAFETY: `response` owns all data read here and outlives this function. The result is null-checked, and
    // array lengths come from librdkafka.
    unsafe {
        let result = response.result(c::rd_kafka_event_DescribeConfigs_result, "DescribeConfigs")?;
        let mut count = 0;
        let resources = c::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
        for index in 0..count {
            let resource = *resources.add(index);
            if c::rd_kafka_ConfigResource_type(resource) != TOPIC {
                continue;
            }
            check_resource(resource)?;
            let mut count = 0;
            let entries = c::rd_kafka_ConfigResource_configs(resource, &mut count);
            for index in 0..count {
                let entry = *entries.add(index);
                let value = c::rd_kafka_ConfigEntry_value(entry);
                config.insert(
                    text(c::rd_kafka_ConfigEntry_name(entry)),
                    ConfigEntry {
                        value: (!value.is_null()).then(|| text(value)),
                        // A value set on the topic is an override even if it equals the default.
                        is_default: c::rd_kafka_ConfigEntry_source(entry) != topic_source,
                    },
                );
            }
        }
    }
    Ok(config)
}

/// Sets the given entries and leaves all others unchanged.
pub(crate) async fn set_topic_config(
    client: &Client<Context>,
    name: &str,
    entries: &BTreeMap<String, String>,
    timeout: Duration,
) -> Result<(), NativeError> {
    let name = CString::new(name)?;
    let entries = strings(entries)?;
    let call = begin_alter(client, &name, &entries, timeout);
    parse_alter_result(&call.response().await?)
}

fn begin_alter<'a>(
    client: &'a Client<Context>,
    name: &CString,
    entries: &[(CString, CString)],
    timeout: Duration,
) -> Call<'a> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_INCREMENTALALTERCONFIGS;
    let set = c::rd_kafka_AlterConfigOpType_t::RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET;
    Call::begin(client, operation, timeout, |client, options, queue| {
        // SAFETY: the strings outlive the call and are copied into the resource. The request copies the
        // resource, which is destroyed here. An error from adding an entry (empty name) is freed; the broker
        // then rejects the request.
        unsafe {
            let mut resource = c::rd_kafka_ConfigResource_new(TOPIC, name.as_ptr());
            for (key, value) in entries {
                let error = c::rd_kafka_ConfigResource_add_incremental_config(
                    resource,
                    key.as_ptr(),
                    set,
                    value.as_ptr(),
                );
                if !error.is_null() {
                    c::rd_kafka_error_destroy(error);
                }
            }
            c::rd_kafka_IncrementalAlterConfigs(client, &mut resource, 1, options, queue);
            c::rd_kafka_ConfigResource_destroy(resource);
        }
    })
}

fn parse_alter_result(response: &ResultEvent) -> Result<(), NativeError> {
    // SAFETY: as in [`parse_describe_result`].
    unsafe {
        let result =
            response.result(c::rd_kafka_event_IncrementalAlterConfigs_result, "IncrementalAlterConfigs")?;
        let mut count = 0;
        let resources = c::rd_kafka_IncrementalAlterConfigs_result_resources(result, &mut count);
        for index in 0..count {
            check_resource(*resources.add(index))?;
        }
    }
    Ok(())
}

const TOPIC: c::rd_kafka_ResourceType_t = c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
const BROKER: c::rd_kafka_ResourceType_t = c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_BROKER;

/// # Safety
/// `resource` must point to a resource in a live result event.
unsafe fn check_resource(resource: *const c::rd_kafka_ConfigResource_t) -> Result<(), NativeError> {
    // SAFETY: the caller guarantees that the resource, and thus its error string, is valid.
    let (code, detail) = unsafe {
        (c::rd_kafka_ConfigResource_error(resource), text(c::rd_kafka_ConfigResource_error_string(resource)))
    };
    match Code::from(code) {
        Code::NoError => Ok(()),
        code => Err(NativeError::new(code, detail)),
    }
}
