//! Builds the client of each provider from a bucket's settings, which override the environment.

use std::sync::Arc;

use decree_kafka::Tls;
use decree_wire::document::snapshots::{AccessKey, Provider, S3, credential};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ObjectStore, RetryConfig};

use super::http::Connector;
use super::{endpoint, refusal, workload_identity};
use crate::snapshot::error::Error;

/// Google allows about one write a second to an object, and refuses more with 429.
const GCS_RETRIES: usize = 6;

/// The client connects on first use.
pub(super) fn build(
    bucket: &S3,
    key: Option<&AccessKey>,
    tls: &Tls,
    retry: RetryConfig,
) -> Result<Arc<dyn ObjectStore>, Error> {
    let endpoint = bucket.endpoint.as_deref().map(|endpoint| endpoint.trim_end_matches('/'));
    let url = endpoint.and_then(|endpoint| endpoint.parse::<http::Uri>().ok());
    let host = url.and_then(|url| url.host().map(str::to_owned));
    let settings =
        Settings { name: bucket.name(), endpoint, key, retry, http: Connector { host, tls: tls.clone() } };
    match bucket.provider() {
        Provider::S3 => s3(settings, bucket.region.as_deref()),
        Provider::Azure => azure(settings),
        Provider::Gcs => gcs(settings),
    }
}

struct Settings<'a> {
    name: &'a str,
    endpoint: Option<&'a str>,
    key: Option<&'a AccessKey>,
    retry: RetryConfig,
    http: Connector,
}

fn s3(settings: Settings<'_>, region: Option<&str>) -> Result<Arc<dyn ObjectStore>, Error> {
    let Settings { name, endpoint, key, retry, http } = settings;
    let mut builder = workload_identity::builder().with_bucket_name(name).with_disable_bulk_delete(true);
    if let Some(region) = region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(AccessKey { id, secret, session_token }) = key {
        builder = builder.with_access_key_id(id).with_secret_access_key(secret);
        if let Some(token) = session_token {
            builder = builder.with_token(token);
        }
    }
    let builder = endpoint::without_bucket(builder, name).with_retry(retry).with_http_connector(http);
    Ok(Arc::new(builder.build().map_err(Error::failed)?))
}

fn azure(Settings { name, endpoint, key, retry, http }: Settings<'_>) -> Result<Arc<dyn ObjectStore>, Error> {
    let (account, container) = name.split_once('/').unwrap_or((name, ""));
    let mut builder = MicrosoftAzureBuilder::from_env().with_account(account).with_container_name(container);
    // The workload identity webhook ends this with a slash, and the client adds another.
    if let Some(host) = builder.get_config_value(&AzureConfigKey::AuthorityHost) {
        builder = builder.with_authority_host(host.trim_end_matches('/'));
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_use_emulator(false).with_endpoint(endpoint.to_owned());
    }
    if let Some(AccessKey { id, secret, .. }) = key {
        let (setting, credential_type) = match id.as_str() {
            credential::AZURE_ACCOUNT_KEY => (AzureConfigKey::AccessKey, "access_key"),
            credential::AZURE_SAS_TOKEN => (AzureConfigKey::SasKey, "sas_token"),
            _ => return Err(unknown_credential(Provider::Azure)),
        };
        builder = builder.with_config(setting, secret).with_credential_type(credential_type);
    }
    Ok(Arc::new(builder.with_retry(retry).with_http_connector(http).build().map_err(unusable)?))
}

fn gcs(Settings { name, endpoint, key, retry, http }: Settings<'_>) -> Result<Arc<dyn ObjectStore>, Error> {
    let mut builder = GoogleCloudStorageBuilder::new();
    // `from_env` would take `SERVICE_ACCOUNT` for a key's path, and refuse a second key beside the Secret's.
    for (variable, value) in std::env::vars_os() {
        let variable = variable.to_string_lossy();
        if variable.starts_with("GOOGLE_")
            && let Ok(setting) = variable.to_ascii_lowercase().parse()
            && (key.is_none()
                || !matches!(setting, GoogleConfigKey::ServiceAccount | GoogleConfigKey::BearerToken))
        {
            builder = builder.with_config(setting, value.to_string_lossy());
        }
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if let Some(AccessKey { id, secret, .. }) = key {
        if id != credential::GCS_SERVICE_ACCOUNT_KEY {
            return Err(unknown_credential(Provider::Gcs));
        }
        builder = builder.with_service_account_key(secret);
    }
    let retry = RetryConfig { max_retries: GCS_RETRIES, ..retry };
    let builder = builder.with_bucket_name(name).with_disable_bulk_delete(true);
    Ok(Arc::new(builder.with_retry(retry).with_http_connector(http).build().map_err(unusable)?))
}

fn unknown_credential(provider: Provider) -> Error {
    Error::Failed(format!(
        "the id of the bucket's access key must be {}",
        provider.credentials().join(" or ")
    ))
}

fn unusable(error: object_store::Error) -> Error {
    Error::Failed(format!("the bucket's credentials or settings are invalid: {}", refusal::cause(&error)))
}
