//! Replaces `s3` in the quickstart's build with a store that cannot be opened.

use std::convert::Infallible;
use std::path::Path;

use async_trait::async_trait;
use bytes::Bytes;
use decree_kafka::Tls;
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::position::EngineName;
use futures::stream::BoxStream;

use super::error::Error;
use super::part::Part;
use super::settings::Bucket;
use super::store::{Files, Listing, Store};
use crate::util::left_out;

pub(crate) type Version = String;

#[derive(Debug)]
pub(crate) struct S3Store(Infallible);

impl S3Store {
    pub(crate) fn new(_: &S3, _: &EngineName, _: Option<&AccessKey>, _: &Tls) -> Result<Self, Error> {
        Err(Error::Failed(left_out("a bucket")))
    }

    pub(crate) async fn stream_object(_: &Bucket) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        Err(Error::Failed(left_out("a bucket")))
    }

    pub(crate) fn url(&self) -> &str {
        match self.0 {}
    }

    pub(crate) async fn read_versioned(&self, _: &str) -> Result<Option<(Bytes, Version)>, Error> {
        match self.0 {}
    }

    pub(crate) async fn enforces_conditions(&self) -> Result<bool, Error> {
        match self.0 {}
    }

    pub(crate) async fn write_if(&self, _: &str, _: Bytes, _: Option<Version>) -> Result<bool, Error> {
        match self.0 {}
    }
}

#[async_trait]
impl Files for S3Store {
    async fn download(&self, _: &Part, _: &Path) -> Result<(), Error> {
        match self.0 {}
    }
}

#[async_trait]
impl Store for S3Store {
    async fn list(&self) -> Result<Listing, Error> {
        match self.0 {}
    }

    async fn read(&self, _: &str) -> Result<Bytes, Error> {
        match self.0 {}
    }

    async fn write(&self, _: &str, _: Bytes) -> Result<(), Error> {
        match self.0 {}
    }

    async fn upload(&self, _: &str, _: &Path) -> Result<(), Error> {
        match self.0 {}
    }

    async fn delete(&self, _: &str) -> Result<(), Error> {
        match self.0 {}
    }
}
