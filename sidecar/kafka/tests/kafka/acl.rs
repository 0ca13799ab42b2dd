//! Fixture for temporary ACLs. It uses the plaintext listener, whose clients are superusers.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, RequestHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::cluster::TIMEOUT;

// Kafka's codes for ACL operations, resource types, pattern types and permission types.
pub(crate) const DESCRIBE: i8 = 8;
pub(crate) const DESCRIBE_CONFIGS: i8 = 10;
pub(crate) const ALTER_CONFIGS: i8 = 11;
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;

const CLUSTER_NAME: &str = "kafka-cluster";
const VERSION: i16 = 1;

/// An ACL that allows one operation on the cluster. It is deleted on drop.
pub(crate) struct ClusterAcl {
    principal: &'static str,
    operation: i8,
}

impl ClusterAcl {
    pub(crate) fn allow(principal: &'static str, operation: i8) -> Self {
        let creation = AclCreation::default()
            .with_resource_type(CLUSTER)
            .with_resource_name(CLUSTER_NAME.into())
            .with_resource_pattern_type(LITERAL)
            .with_principal(principal.into())
            .with_host("*".into())
            .with_operation(operation)
            .with_permission_type(ALLOW);
        let response: CreateAclsResponse =
            call(ApiKey::CreateAcls, &CreateAclsRequest::default().with_creations(vec![creation]));
        assert_eq!(response.results[0].error_code, 0, "{response:?}");
        Self { principal, operation }
    }
}

impl Drop for ClusterAcl {
    fn drop(&mut self) {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(CLUSTER)
            .with_resource_name_filter(Some(CLUSTER_NAME.into()))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(Some(self.principal.into()))
            .with_host_filter(Some("*".into()))
            .with_operation(self.operation)
            .with_permission_type(ALLOW);
        let _: DeleteAclsResponse =
            call(ApiKey::DeleteAcls, &DeleteAclsRequest::default().with_filters(vec![filter]));
    }
}

fn call<R: Decodable>(key: ApiKey, request: &impl Encodable) -> R {
    let servers = std::env::var("DECREE_KAFKA").expect("DECREE_KAFKA names the bootstrap servers");
    let mut stream = TcpStream::connect(servers.split(',').next().expect("a server")).expect("connect");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set the timeout");
    let header = RequestHeader::default().with_request_api_key(key as i16).with_request_api_version(VERSION);
    let mut message = Vec::new();
    header.encode(&mut message, key.request_header_version(VERSION)).expect("encode the header");
    request.encode(&mut message, VERSION).expect("encode the request");
    stream.write_all(&[&(message.len() as u32).to_be_bytes()[..], &message].concat()).expect("send");

    let mut size = [0; 4];
    stream.read_exact(&mut size).expect("read the size");
    let mut response = vec![0; u32::from_be_bytes(size) as usize];
    stream.read_exact(&mut response).expect("read the response");
    // Skip the correlation ID.
    R::decode(&mut Bytes::from(response).slice(4..), VERSION).expect("decode the response")
}
