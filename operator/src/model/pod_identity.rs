//! Recognizes Kafka credentials that are a pod's own AWS identity, and the brokers that may receive them. No I/O.

use decree_crds::engine::kafka::Kafka;

use crate::model::spec::Access;

/// The Secret's name for credentials that come from the pod's identity. No Secret can have it.
pub(super) const NO_SECRET: &str = "";
pub(super) const FOREIGN_BROKERS: &str = "spec.kafka.bootstrapServers must be Amazon MSK's own host names in \
    awsIam.region, with TLS, because the operator presents its AWS identity to no other server. For other names, set \
    spec.kafka.admin.awsIam.secret";

/// The region, if this access uses the identity of the pod that connects.
pub(super) fn pod_identity_region(access: &Access) -> Option<&str> {
    let region = decree_kafka::OAuth::aws_region(&access.oauth.as_ref()?.token_url)?;
    let (_, secret) = access.sasl.as_ref()?;
    (secret == NO_SECRET).then_some(region)
}

/// Whether every broker has a host name of Amazon MSK in `region`.
pub(super) fn is_msk(kafka: &Kafka, region: &str) -> bool {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    let suffixes = ["kafka", "kafka-serverless"].map(|service| format!(".{service}.{region}.{domain}"));
    kafka.bootstrap_servers.iter().all(|server| {
        let host = server.rsplit_once(':').map_or("", |(host, _)| host);
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        is_name && suffixes.iter().any(|suffix| host.ends_with(suffix))
    })
}
