//! Tokens for Amazon MSK's IAM access control. A token is a URL, presigned with Signature Version 4, that the broker
//! verifies. `object_store` finds the pod's credentials, but presigns only for S3.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http_body_util::{BodyExt, Full};
use jiff::Timestamp;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use percent_encoding::utf8_percent_encode;
use ring::{digest, hmac};

use super::http::{self, ESCAPES};
use crate::connection::Sasl;

/// How long a token is valid.
pub(super) const LIFETIME: Duration = Duration::from_secs(900);
const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Signs with the access key in `sasl`, or with the pod's identity if that is empty.
pub(super) async fn token(sasl: &Sasl, region: &str) -> Result<String, String> {
    let credential = if sasl.username.is_empty() {
        pod_credential(AmazonS3Builder::from_env(), region).await?
    } else {
        Arc::new(AwsCredential {
            key_id: sasl.username.clone(),
            secret_key: sasl.password.clone(),
            token: None,
        })
    };
    Ok(sign(&credential, region, Timestamp::now()))
}

/// Never asks instance metadata, so the operator has a role only if its administrator has given it one.
async fn pod_credential(mut builder: AmazonS3Builder, region: &str) -> Result<Arc<AwsCredential>, String> {
    let has = |key| builder.get_config_value(&key).is_some();
    let has_identity = has(Key::AccessKeyId)
        || has(Key::WebIdentityTokenFile) && has(Key::RoleArn)
        || has(Key::ContainerCredentialsFullUri) && has(Key::ContainerAuthorizationTokenFile);
    if !has_identity {
        return Err(
            "the pod has no AWS identity; give its ServiceAccount a role, or set awsIam.secret".into()
        );
    }
    if !has(Key::StsEndpoint) {
        let region = builder.get_config_value(&Key::Region).unwrap_or_else(|| region.to_owned());
        builder = builder.with_config(Key::StsEndpoint, crate::connection::sts_endpoint(&region));
    }
    // The providers are reachable only through a bucket.
    let builder = builder.with_bucket_name("unused").with_s3_express(false).with_http_connector(Connector);
    let bucket = builder.with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() }).build();
    bucket.map_err(describe)?.credentials().get_credential().await.map_err(describe)
}

/// STS's error code, or else the root cause. The whole response changes with each request.
fn describe(error: object_store::Error) -> String {
    let text = error.to_string();
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let cause = code.map_or_else(|| http::root_cause(&error), |(code, _)| code.to_owned());
    cause.chars().take(200).collect()
}

fn sign(credential: &AwsCredential, region: &str, now: Timestamp) -> String {
    let escaped = |text: &str| utf8_percent_encode(text, ESCAPES).to_string();
    let sha256 = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let mac = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
    };
    let host = format!("kafka.{region}.amazonaws.com");
    let time = now.strftime("%Y%m%dT%H%M%SZ");
    let scope = format!("{}/{region}/{SERVICE}/aws4_request", now.strftime("%Y%m%d"));
    // In the canonical order.
    let parameters = [
        ("Action", Some(format!("{SERVICE}:Connect"))),
        ("X-Amz-Algorithm", Some(ALGORITHM.to_owned())),
        ("X-Amz-Credential", Some(format!("{}/{scope}", credential.key_id))),
        ("X-Amz-Date", Some(time.to_string())),
        ("X-Amz-Expires", Some(LIFETIME.as_secs().to_string())),
        ("X-Amz-Security-Token", credential.token.clone()),
        ("X-Amz-SignedHeaders", Some("host".to_owned())),
    ];
    let pairs =
        parameters.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", escaped(&value?))));
    let query = pairs.collect::<Vec<_>>().join("&");
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| mac(&key, part));
    let signature = hex::encode(mac(&key, &format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request))));
    let agent = escaped(concat!("decree/", env!("CARGO_PKG_VERSION")));
    BASE64_URL_SAFE_NO_PAD
        .encode(format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent={agent}"))
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = Full::new(body.collect().await?.to_bytes());
        let response = http::send(hyper::Request::from_parts(head, body), None).await;
        let response =
            response.map_err(|why| HttpError::new(HttpErrorKind::Connect, io::Error::other(why)))?;
        Ok(response.map(Into::into))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pod_without_an_identity_is_refused_before_any_request() {
        // A request to this endpoint would give another error.
        let builder = AmazonS3Builder::new().with_metadata_endpoint("unusable");
        assert!(pod_credential(builder, "eu-west-1").await.unwrap_err().contains("no AWS identity"));
    }

    /// Apart from the user agent and the order of parameters, the URLs are those of aws-msk-iam-sasl-signer-python 1.0.2 for the same key and time.
    #[test]
    fn tokens_equal_those_of_the_aws_signer() {
        let start = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
            &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=KEY%2F20260304%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
            &X-Amz-Date=20260304T050607Z&X-Amz-Expires=900";
        for (session, parameter, signature) in [
            (None, "", "87d49bae668273670bf67174295683e4b6366b277e7adaa7b2bb1f009fd88a6b"),
            (
                Some("a+b/c= ~"),
                "&X-Amz-Security-Token=a%2Bb%2Fc%3D%20~",
                "83e99965aafd254ab6df0ea68c8be519f3931c21a129b41e670da72388abc8fc",
            ),
        ] {
            let token = session.map(str::to_owned);
            let credential = AwsCredential { key_id: "KEY".into(), secret_key: "open/sesame".into(), token };
            let token = sign(&credential, "eu-west-1", "2026-03-04T05:06:07Z".parse().unwrap());
            let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
            let expected = format!("{start}{parameter}&X-Amz-SignedHeaders=host&X-Amz-Signature={signature}");
            assert_eq!(url.split_once("&User-Agent=decree").unwrap().0, expected);
        }
    }
}
