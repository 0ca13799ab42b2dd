//! Signs calls with AWS Signature Version 4. The application's own signature covers the sidecar's URL, so AWS rejects it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use decree_wire::document::egress::SigV4;
use decree_wire::document::snapshots::AccessKey;
use decree_wire::record::MAX_VALUE;
use http::{HeaderValue, Request, header};
use object_store::StaticCredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpRequest;
use tokio::time::timeout;
use url::Url;

use super::error::Error;
use crate::snapshot::s3::{cause, workload_identity};

#[derive(Debug)]
pub(super) struct Signer {
    scope: SigV4,
    provider: Result<AwsCredentialProvider, String>,
}

impl Signer {
    pub(super) fn new(scope: SigV4, key: Option<AccessKey>) -> Self {
        let provider: Result<AwsCredentialProvider, String> = match key {
            Some(AccessKey { id, secret, session_token }) => {
                let credential = AwsCredential { key_id: id, secret_key: secret, token: session_token };
                Ok(Arc::new(StaticCredentialProvider::new(credential)))
            }
            None => workload_identity::provider(&scope.region).map_err(|error| cause(&error)),
        };
        Self { scope, provider }
    }

    /// Replaces any signature of `request`. Reading its body and fetching credentials may each take `limit`.
    pub(super) async fn sign(&self, request: Request<Body>, limit: Duration) -> Result<Request<Body>, Error> {
        let (mut parts, body) = request.into_parts();
        if parts
            .headers
            .get("x-amz-content-sha256")
            .is_some_and(|hash| hash.as_bytes().starts_with(b"STREAMING-"))
        {
            return Err(Error::BadRequest("a body in aws-chunked encoding cannot be signed"));
        }
        let Ok(Ok(body)) = timeout(limit, to_bytes(body, MAX_VALUE)).await else {
            return Err(Error::BadRequest(
                "the body is incomplete, or exceeds the 16 MiB that can be signed",
            ));
        };
        // The authorizer signs the normalized URL, so send that one.
        let url = Url::parse(&parts.uri.to_string()).ok().and_then(|url| url.as_str().parse().ok());
        parts.uri = url.ok_or(Error::BadRequest("the URL is invalid"))?;
        parts.headers.remove("x-amz-security-token");

        let mut signed = HttpRequest::new(body.clone().into());
        *signed.method_mut() = parts.method.clone();
        *signed.uri_mut() = parts.uri.clone();
        for (name, value) in &parts.headers {
            // AWS requires only these, and a gateway may change the others.
            if name == header::CONTENT_TYPE || name.as_str().starts_with("x-amz-") {
                value.to_str().map_err(|_| Error::BadRequest("a signed header must be ASCII"))?;
                signed.headers_mut().append(name, value.clone());
            }
        }
        let credential = self.credential(limit).await.map_err(|why| {
            Error::Failed(format!(
                "cannot get AWS credentials: {why}; set sigv4.secret or check the pod's identity"
            ))
        })?;
        AwsAuthorizer::new(&credential, &self.scope.service, &self.scope.region)
            .try_authorize(&mut signed, None)
            .map_err(|error| Error::Failed(format!("cannot sign the request: {error}")))?;
        parts.headers.extend(signed.into_parts().0.headers);
        Ok(Request::from_parts(parts, Body::from(body)))
    }

    async fn credential(&self, limit: Duration) -> Result<Arc<AwsCredential>, String> {
        let provider = self.provider.clone()?;
        let fetched = timeout(limit, provider.get_credential()).await;
        let credential =
            fetched.map_err(|_| format!("no response within {limit:?}"))?.map_err(|error| cause(&error))?;
        // The authorizer would panic.
        if credential
            .token
            .iter()
            .chain([&credential.key_id])
            .any(|text| HeaderValue::from_str(text).is_err())
        {
            return Err("the key ID or the session token has a control character".into());
        }
        Ok(credential)
    }
}
