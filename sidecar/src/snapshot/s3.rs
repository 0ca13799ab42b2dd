//! A snapshot store in an S3 bucket.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_kafka::Tls;
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::position::EngineName;
use decree_wire::shown::truncate;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as Key;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::download::Download;
use super::error::Error;
use super::part::Part;
use super::settings::Bucket;
use super::store::{Files, Listing, Store};

mod conditional;
mod endpoint;
mod http;
mod preconditions;
pub(crate) mod workload_identity;

use preconditions::Preconditions;
pub(crate) use preconditions::Version;

/// The size of one upload request. S3 allows 10,000 parts, so a file can have 78 GiB.
const UPLOAD_BYTES: u64 = 8 << 20;
/// Timeout for a small request with its retries, and for each pause in a download.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for one upload request with its retries.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(180);

/// The objects of one engine in a bucket.
#[derive(Debug)]
pub(crate) struct S3Store {
    bucket: AmazonS3,
    root: Key,
    /// `s3://BUCKET/PREFIX/NAMESPACE/ENGINE`, for messages.
    url: String,
    preconditions: OnceCell<Preconditions>,
}

impl S3Store {
    /// Creates the client, which connects on first use.
    pub(crate) fn new(
        s3: &S3,
        engine: &EngineName,
        key: Option<&AccessKey>,
        tls: &Tls,
    ) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&s3.bucket)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 2,
                retry_timeout: REQUEST_TIMEOUT,
                ..RetryConfig::default()
            });
        if let Some(region) = &s3.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = &s3.endpoint {
            builder = builder.with_endpoint(endpoint.trim_end_matches('/'));
        }
        if let Some(AccessKey { id, secret, session_token }) = key {
            builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            if let Some(token) = session_token {
                builder = builder.with_token(token);
            }
        }
        let endpoint = s3.endpoint.as_ref().and_then(|endpoint| endpoint.parse::<::http::Uri>().ok());
        let host = endpoint.and_then(|endpoint| endpoint.host().map(str::to_owned));
        let builder = endpoint::without_bucket(builder, &s3.bucket)
            .with_http_connector(http::Connector { host, tls: tls.clone() });
        let folders = s3.prefix.split('/').chain([engine.namespace.as_str(), &engine.name]);
        let root = folders.filter(|folder| !folder.is_empty()).collect::<Vec<_>>().join("/");
        let url = format!("s3://{}/{root}", s3.bucket);
        Ok(Self {
            bucket: builder.build().map_err(Error::failed)?,
            root: Key::parse(root).map_err(Error::failed)?,
            url,
            preconditions: OnceCell::new(),
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Streams the object whose key is the bucket's prefix.
    pub(crate) async fn stream_object(
        Bucket { s3, access_key, tls }: &Bucket,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
        let nameless = EngineName { namespace: String::new(), name: String::new() };
        let store = Self::new(s3, &nameless, access_key.as_ref(), tls)?;
        let chunks =
            store.call(&store.url, REQUEST_TIMEOUT, store.bucket.get(&store.root)).await?.into_stream();
        let stream = futures::stream::try_unfold((store, chunks), |(store, mut chunks)| async move {
            let chunk =
                store.call(&store.url, REQUEST_TIMEOUT, async { chunks.next().await.transpose() }).await?;
            Ok(chunk.map(|chunk| (chunk, (store, chunks))))
        });
        Ok(stream.boxed())
    }

    /// Reads a small object and its version. Returns `None` if it does not exist.
    pub(crate) async fn read_versioned(&self, name: &str) -> Result<Option<(Bytes, Version)>, Error> {
        let read = async {
            let found = self.bucket.get(&self.key(name)).await?;
            let version = Version(found.meta.e_tag.clone());
            Ok((found.bytes().await?, version))
        };
        match self.call(name, REQUEST_TIMEOUT, read).await {
            Err(Error::Missing(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    fn key(&self, name: &str) -> Key {
        self.root.parts().chain(name.split('/').map(Into::into)).collect()
    }

    async fn call<T>(
        &self,
        name: &str,
        limit: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Error> {
        let why = match timeout(limit, Box::pin(request)).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) if is_archived(&error) => return Err(Error::Archived(name.to_owned())),
            Ok(Err(error)) => match (&error, cause(&error)) {
                (object_store::Error::NotFound { .. }, why) if why != "NoSuchBucket" => {
                    return Err(Error::Missing(name.to_owned()));
                }
                (_, why) => why,
            },
            Err(_) => format!("no response within {limit:?}"),
        };
        Err(Error::Unavailable(format!("{}: {why}", self.url)))
    }

    async fn upload_parts(
        &self,
        name: &str,
        mut chunk: Vec<u8>,
        file: &mut File,
        upload: &mut dyn MultipartUpload,
    ) -> Result<(), Error> {
        while !chunk.is_empty() {
            self.call(name, UPLOAD_TIMEOUT, upload.put_part(chunk.into())).await?;
            chunk = read_chunk(file).await?;
        }
        self.call(name, UPLOAD_TIMEOUT, upload.complete()).await.map(drop)
    }
}

/// S3's error code, or else the root cause. The full message has timings and request IDs, and each change to it
/// would cause a status write.
pub(crate) fn cause(error: &object_store::Error) -> String {
    let text = error.to_string();
    if let Some((code, _)) = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")) {
        return truncate(code).to_string();
    }
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default().chars().take(300).collect()
}

/// Whether S3 or Azure refused a read because of the object's storage class.
fn is_archived(error: &object_store::Error) -> bool {
    let text = error.to_string();
    ["<Code>InvalidObjectState</Code>", "<Code>BlobArchived</Code>"].iter().any(|code| text.contains(code))
}

async fn read_chunk(file: &mut File) -> Result<Vec<u8>, Error> {
    let mut chunk = Vec::with_capacity(file.metadata().await?.len().min(UPLOAD_BYTES) as usize);
    file.take(UPLOAD_BYTES).read_to_end(&mut chunk).await?;
    Ok(chunk)
}

#[async_trait]
impl Files for S3Store {
    async fn download(&self, Part { name, bytes, .. }: &Part, to: &Path) -> Result<(), Error> {
        let found = self.call(name, REQUEST_TIMEOUT, self.bucket.get(&self.key(name))).await?;
        if found.meta.size != *bytes {
            return Err(Error::Damaged(name.clone()));
        }
        let mut chunks = found.into_stream();
        let mut file = Download::create(to).await?;
        while let Some(chunk) =
            self.call(name, REQUEST_TIMEOUT, async { chunks.next().await.transpose() }).await?
        {
            file = file.append(chunk).await?;
        }
        Ok(file.finish().await?)
    }
}

#[async_trait]
impl Store for S3Store {
    async fn list(&self) -> Result<Listing, Error> {
        let mut objects = self.bucket.list(Some(&self.root));
        let mut listing = Listing::new();
        let root = format!("{}/", self.root);
        while let Some(object) = self
            .call(&self.url, REQUEST_TIMEOUT, async { objects.next().await.transpose() })
            .await
            .map_err(endpoint::explain_listing_error)?
        {
            let name = object.location.as_ref().strip_prefix(&root);
            listing.extend(name.map(|name| (name.to_owned(), object.size)));
        }
        Ok(listing)
    }

    async fn read(&self, name: &str) -> Result<Bytes, Error> {
        let found = self.read_versioned(name).await?;
        found.map(|(content, _)| content).ok_or_else(|| Error::Missing(name.to_owned()))
    }

    async fn write(&self, name: &str, content: Bytes) -> Result<(), Error> {
        self.call(name, UPLOAD_TIMEOUT, self.bucket.put(&self.key(name), content.into())).await.map(drop)
    }

    async fn upload(&self, name: &str, from: &Path) -> Result<(), Error> {
        let mut file = File::open(from).await?;
        let first = read_chunk(&mut file).await?;
        if (first.len() as u64) < UPLOAD_BYTES {
            self.write(name, first.into()).await?;
        } else {
            let mut upload =
                self.call(name, REQUEST_TIMEOUT, self.bucket.put_multipart(&self.key(name))).await?;
            if let Err(error) = self.upload_parts(name, first, &mut file, upload.as_mut()).await {
                // If this fails too, only a lifecycle rule removes the uploaded parts.
                let _ = self.call(name, REQUEST_TIMEOUT, upload.abort()).await;
                return Err(error);
            }
        }
        Ok(tokio::fs::remove_file(from).await?)
    }

    async fn probe(&self, name: &str) -> Result<(), Error> {
        // A HEAD request succeeds in any storage class. Dropping the response ends the transfer.
        self.call(name, REQUEST_TIMEOUT, self.bucket.get(&self.key(name))).await.map(drop)
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.call(name, REQUEST_TIMEOUT, self.bucket.delete(&self.key(name))).await {
            Err(Error::Missing(_)) => Ok(()),
            result => result,
        }
    }
}
