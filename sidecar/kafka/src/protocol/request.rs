//! The requests that this client sends, with their API keys and versions.

use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiKey, ApiVersionsRequest, DescribeClientQuotasRequest, ListOffsetsRequest,
    MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion};

/// A request, sent in one fixed version that Kafka 2.6 and later support.
pub(crate) trait Request: Encodable + HeaderVersion {
    const KEY: ApiKey;
    /// Must not be a flexible version, whose responses have another encoding.
    const VERSION: i16 = 0;
}

impl Request for ApiVersionsRequest {
    const KEY: ApiKey = ApiKey::ApiVersions;
}

impl Request for SaslHandshakeRequest {
    const KEY: ApiKey = ApiKey::SaslHandshake;
    /// The first version in which SASL messages are wrapped in `SaslAuthenticate` requests.
    const VERSION: i16 = 1;
}

impl Request for SaslAuthenticateRequest {
    const KEY: ApiKey = ApiKey::SaslAuthenticate;
}

impl Request for DescribeClientQuotasRequest {
    const KEY: ApiKey = ApiKey::DescribeClientQuotas;
}

impl Request for AlterClientQuotasRequest {
    const KEY: ApiKey = ApiKey::AlterClientQuotas;
}

impl Request for MetadataRequest {
    const KEY: ApiKey = ApiKey::Metadata;
    /// The first version with the leader's epoch.
    const VERSION: i16 = 7;
}

impl Request for ListOffsetsRequest {
    const KEY: ApiKey = ApiKey::ListOffsets;
    /// The first version in which a new leader says that its high watermark may be behind its predecessor's.
    const VERSION: i16 = 5;
}
