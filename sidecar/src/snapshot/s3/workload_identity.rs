//! The pod's AWS credentials for services other than S3. `object_store` exposes its providers only through a bucket.

use std::sync::Arc;

use decree_kafka::Tls;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AwsCredentialProvider};

use super::http::Connector;

/// The provider that the `AWS_*` variables select. It caches and renews temporary credentials.
pub(crate) fn provider(region: &str) -> object_store::Result<AwsCredentialProvider> {
    let bucket = AmazonS3Builder::from_env()
        .with_bucket_name("unused")
        .with_s3_express(false)
        .with_region(region)
        .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() })
        .with_http_connector(Connector { host: None, tls: Tls::default() })
        .build()?;
    Ok(Arc::clone(bucket.credentials()))
}
