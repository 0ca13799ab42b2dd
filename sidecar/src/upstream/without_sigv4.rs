//! Replaces `sigv4` in the quickstart's build with a signer that fails every call.

use std::time::Duration;

use axum::body::Body;
use decree_wire::document::egress::SigV4;
use decree_wire::document::snapshots::AccessKey;
use http::Request;

use super::error::Error;
use crate::util::left_out;

#[derive(Debug)]
pub(super) struct Signer;

impl Signer {
    pub(super) fn new(_: SigV4, _: Option<AccessKey>) -> Self {
        Self
    }

    pub(super) async fn sign(&self, _: Request<Body>, _: Duration) -> Result<Request<Body>, Error> {
        Err(Error::Failed(left_out("AWS signatures")))
    }
}
