//! A snapshot store in a bucket: in S3, Azure Blob Storage or Google Cloud Storage.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_kafka::Tls;
use decree_wire::document::snapshots::{AccessKey, S3};
use decree_wire::position::EngineName;
use futures::StreamExt;
use futures::stream::BoxStream;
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

mod clients;
mod conditional;
mod endpoint;
mod http;
mod preconditions;
mod refusal;
pub(crate) mod workload_identity;

use preconditions::Preconditions;
pub(crate) use preconditions::Version;
pub(crate) use refusal::cause;

/// The size of one upload request. S3 allows 10,000 parts, so a file can have 78 GiB.
const UPLOAD_BYTES: u64 = 8 << 20;
/// Timeout for a small request with its retries, and for each pause in a download.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for one upload request with its retries.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(180);

/// The objects of one engine in a bucket.
#[derive(Debug)]
pub(crate) struct S3Store {
    bucket: Arc<dyn ObjectStore>,
    root: Key,
    /// Such as `s3://BUCKET/PREFIX/NAMESPACE/ENGINE`, for messages.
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
        let retry = RetryConfig { max_retries: 2, retry_timeout: REQUEST_TIMEOUT, ..RetryConfig::default() };
        let folders = s3.prefix.split('/').chain([engine.namespace.as_str(), &engine.name]);
        let root = folders.filter(|folder| !folder.is_empty()).collect::<Vec<_>>().join("/");
        let url = format!("{}{}/{root}", s3.provider().scheme(), s3.name());
        Ok(Self {
            bucket: clients::build(s3, key, tls, retry)?,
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
            let version = Version { e_tag: found.meta.e_tag.clone(), generation: found.meta.version.clone() };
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
            Ok(Err(error)) if refusal::is_archived(&error) => return Err(Error::Archived(name.to_owned())),
            Ok(Err(error)) if refusal::is_missing(&error) => return Err(Error::Missing(name.to_owned())),
            Ok(Err(error)) => cause(&error),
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
