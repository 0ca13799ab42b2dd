//! Conditional writes, on servers that differ in how they implement them.
//!
//! Some accept an ETag in `If-Match` only without its quotes. Others ignore the conditions or do not implement them.
//! Each store therefore probes its server once, with an object of its own.

use bytes::Bytes;
use object_store::{ObjectStore, PutMode};

use super::preconditions::{Preconditions, Version};
use super::{REQUEST_TIMEOUT, S3Store, refusal};
use crate::snapshot::error::Error;
use crate::snapshot::manifest::ARCHIVE_FOLDER;
use crate::snapshot::store::Store;

impl S3Store {
    /// Whether [`Self::write_if`] can keep out a writer that has an old version.
    pub(crate) async fn enforces_conditions(&self) -> Result<bool, Error> {
        Ok(self.preconditions().await? != Preconditions::Unsupported)
    }

    /// Writes a small object only if it still has `version`, or does not exist if that is `None`. Returns whether the
    /// server accepted that. A server that does not enforce conditions always does.
    pub(crate) async fn write_if(
        &self,
        name: &str,
        content: Bytes,
        version: Option<Version>,
    ) -> Result<bool, Error> {
        self.put(name, content, self.preconditions().await?.mode(version)).await
    }

    /// Returns `false` if the server refuses the condition.
    async fn put(&self, name: &str, content: Bytes, mode: PutMode) -> Result<bool, Error> {
        let key = self.key(name);
        let is_conditional = mode != PutMode::Overwrite;
        let put = async {
            match self.bucket.put_opts(&key, content.into(), mode.into()).await {
                Err(error) if is_conditional && is_refusal(&error) => Ok(false),
                result => result.map(|_| true),
            }
        };
        self.call(name, REQUEST_TIMEOUT, put).await
    }

    async fn preconditions(&self) -> Result<Preconditions, Error> {
        let probe = async || {
            let name = format!("{ARCHIVE_FOLDER}/probe-{}", uuid::Uuid::new_v4().simple());
            let found = Box::pin(self.probe(&name)).await?;
            self.delete(&name).await?;
            tracing::info!(?found, store = self.url, "probed for conditional writes");
            Ok(found)
        };
        self.preconditions.get_or_try_init(probe).await.copied()
    }

    async fn probe(&self, name: &str) -> Result<Preconditions, Error> {
        self.write(name, "0".into()).await?;
        let (_, version) = self.read_versioned(name).await?.ok_or_else(|| Error::Missing(name.to_owned()))?;
        if version.e_tag.is_none() || self.put(name, "1".into(), PutMode::Create).await? {
            return Ok(Preconditions::Unsupported);
        }
        for form in [Preconditions::Standard, Preconditions::Unquoted] {
            let mode = form.mode(Some(version.clone()));
            if self.put(name, "2".into(), mode.clone()).await? {
                // That version is now out of date.
                let is_ignored = self.put(name, "3".into(), mode).await?;
                return Ok(if is_ignored { Preconditions::Unsupported } else { form });
            }
        }
        // A write that was retried after a lost response is refused although it took effect.
        match &self.read(name).await?[..] {
            b"0" => Ok(Preconditions::Unsupported),
            _ => Err(Error::Unavailable(format!(
                "{}: the probe for conditional writes was interrupted",
                self.url
            ))),
        }
    }
}

fn is_refusal(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::Precondition { .. } | object_store::Error::AlreadyExists { .. })
        || matches!(refusal::code(error).as_deref(), Some("NotImplemented" | "InvalidArgument"))
}
