//! The pod's AWS credentials. `object_store` exposes its providers only through a bucket.

use std::sync::Arc;

use decree_kafka::Tls;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};

use super::http::Connector;

/// A client's settings from the `AWS_*` variables.
pub(super) fn builder() -> AmazonS3Builder {
    with_local_sts(AmazonS3Builder::from_env())
}

/// Calls STS in the pod's region, if that is known. A private network may have no route to another region's.
fn with_local_sts(builder: AmazonS3Builder) -> AmazonS3Builder {
    let region = builder.get_config_value(&AmazonS3ConfigKey::Region).filter(|region| !region.is_empty());
    match (builder.get_config_value(&AmazonS3ConfigKey::StsEndpoint), region) {
        (None, Some(region)) => {
            builder.with_config(AmazonS3ConfigKey::StsEndpoint, decree_kafka::sts_endpoint(&region))
        }
        _ => builder,
    }
}

/// The provider that the `AWS_*` variables select. It caches and renews temporary credentials.
pub(crate) fn provider(region: &str) -> object_store::Result<AwsCredentialProvider> {
    let bucket = builder()
        .with_bucket_name("unused")
        .with_s3_express(false)
        .with_region(region)
        .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() })
        .with_http_connector(Connector { host: None, tls: Tls::default() })
        .build()?;
    Ok(Arc::clone(bucket.credentials()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sts_is_called_in_the_pods_region_unless_a_variable_names_its_endpoint() {
        let key = AmazonS3ConfigKey::StsEndpoint;
        let sts = |pod: AmazonS3Builder| with_local_sts(pod).with_region("us-west-2").get_config_value(&key);
        let in_region = |region| AmazonS3Builder::new().with_region(region);
        assert_eq!(sts(in_region("eu-west-1")).unwrap(), "https://sts.eu-west-1.amazonaws.com");
        assert_eq!(sts(in_region("cn-north-1")).unwrap(), "https://sts.cn-north-1.amazonaws.com.cn");
        assert_eq!(sts(in_region("eu-west-1").with_config(key, "https://own")).unwrap(), "https://own");
        assert_eq!(sts(AmazonS3Builder::new()), None, "the client then uses the bucket's region");
    }
}
