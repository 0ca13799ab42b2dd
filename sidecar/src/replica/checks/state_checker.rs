//! Requests and hashes the application's state, for `app.stateCheck`.

use std::io::{self, Write};
use std::sync::Arc;

use decree_wire::document::StateCheck;
use decree_wire::file_state::VOLUME;
use decree_wire::{digest_ignore, json_order};
use tokio::sync::watch;
use tokio::time::timeout;

use super::check::Hashing;
use super::file_checker::FileChecker;
use crate::replica::ports::state_endpoints::StateEndpoints;
use crate::snapshot::deferred_writer::DeferredWriter;
use crate::snapshot::files::FileState;
use crate::snapshot::staging::StagingArea;
use crate::util::sha256::Sha256;

/// A larger state is hashed as it arrives, so the order of its fields counts.
const MAX_SORTED_BYTES: usize = 8 << 20;

/// The application's state endpoints, and the current configuration of state checks.
#[derive(Debug)]
pub(crate) struct StateChecker {
    app: Arc<dyn StateEndpoints>,
    config: watch::Receiver<Option<StateCheck>>,
    /// Set if the pod has a snapshot volume.
    pub(super) files: Option<FileChecker>,
}

impl StateChecker {
    pub(crate) fn new(app: Arc<dyn StateEndpoints>, config: watch::Receiver<Option<StateCheck>>) -> Self {
        Self { app, config, files: None }
    }

    pub(crate) fn with_files(self, files: Option<FileChecker>) -> Self {
        Self { files, ..self }
    }

    pub(crate) fn path(&self) -> Option<String> {
        self.read_config(|check| check.path.clone())
    }

    pub(crate) fn interval_ms(&self) -> Option<u64> {
        self.read_config(|check| check.every_ms)
    }

    pub(crate) fn compares_files(&self) -> bool {
        self.read_config(|check| check.path == VOLUME) == Some(true)
    }

    /// Whether checks interrupt commands. Those of a route always do.
    pub(super) fn runs_under_load(&self) -> bool {
        !self.compares_files() || self.files.as_ref().is_some_and(FileChecker::runs_under_load)
    }

    /// A pod that was created before its class had a volume has no files to check.
    fn read_config<T>(&self, read: impl FnOnce(&StateCheck) -> T) -> Option<T> {
        self.config.borrow().as_ref().filter(|check| check.path != VOLUME || self.files.is_some()).map(read)
    }

    /// Requests the state. It is buffered in `area` if there is one, and otherwise hashed as it arrives.
    pub(super) async fn request(
        &self,
        path: &str,
        ignored: &Ignored,
        area: Option<StagingArea>,
    ) -> Result<Hashing, String> {
        let limit = self.app.timeout();
        let mut writer = DeferredWriter::new(StateHasher::new(ignored), area);
        let request = self.app.open_transfer().await?.save(path, &mut writer);
        timeout(limit, request).await.map_err(|_| format!("GET {path} timed out after {limit:?}"))??;
        Ok(Box::new(move || {
            let hasher =
                writer.finish().map_err(|error| format!("cannot read the buffered state: {error}"))?;
            Ok(FileState { hash: hasher.finish()?, ..FileState::default() }.into())
        }))
    }
}

/// What a state's hash does not cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ignored {
    pub(crate) field_order: bool,
    pub(crate) pointers: Vec<String>,
}

struct StateHasher {
    hash: Sha256,
    ignored: Ignored,
    /// The state so far, while it is to be rewritten.
    buffer: Option<Vec<u8>>,
}

impl StateHasher {
    fn new(ignored: &Ignored) -> Self {
        Self {
            hash: Sha256::new(),
            ignored: ignored.clone(),
            buffer: (*ignored != Ignored::default()).then(Vec::new),
        }
    }

    fn finish(mut self) -> Result<String, String> {
        if let Some(state) = self.buffer {
            let kept = digest_ignore::remove(&state, &self.ignored.pointers);
            let sorted = self.ignored.field_order.then(|| json_order::sorted(&kept)).flatten();
            self.hash.update(sorted.as_deref().unwrap_or(&kept));
        } else if !self.ignored.pointers.is_empty() {
            // Its hash would report a divergence that is none.
            return Err(format!(
                "the state exceeds the {MAX_SORTED_BYTES} bytes that stateCheckIgnore allows"
            ));
        }
        Ok(hex::encode(self.hash.finish()))
    }
}

impl Write for StateHasher {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if let Some(start) = self.buffer.take_if(|buffer| buffer.len() + data.len() > MAX_SORTED_BYTES) {
            self.hash.update(&start);
        }
        match &mut self.buffer {
            Some(buffer) => buffer.extend_from_slice(data),
            None => self.hash.update(data),
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::replica::ports::state_endpoints::StateTransfer;

    fn hash(state: &str, field_order: bool) -> String {
        hash_without(state, &Ignored { field_order, pointers: vec![] }).unwrap()
    }

    fn hash_without(state: &str, ignored: &Ignored) -> Result<String, String> {
        let mut hasher = StateHasher::new(ignored);
        for chunk in state.as_bytes().chunks(1000) {
            hasher.write_all(chunk).unwrap();
        }
        hasher.finish()
    }

    #[test]
    fn only_a_small_state_is_sorted_and_only_with_the_setting() {
        let plain = |state: &str| format!("{:x}", Sha256::digest(state));
        let small = r#"{"b":2,"a":1}"#;
        let large = format!(r#"{{"b":"{}","a":1}}"#, "x".repeat(MAX_SORTED_BYTES));
        assert_eq!(hash(small, true), plain(r#"{"a":1,"b":2}"#));
        assert_eq!(hash(small, false), plain(small));
        assert_eq!(hash(&large, true), plain(&large));
    }

    #[test]
    fn ignored_fields_are_left_out_unless_the_state_is_too_large() {
        for field_order in [false, true] {
            let ignored = Ignored { field_order, pointers: vec!["/*/ms".into()] };
            let found = hash_without(r#"[{"b":2,"ms":7,"a":1}]"#, &ignored);
            assert_eq!(found, Ok(hash(r#"[{"b":2,"a":1}]"#, field_order)));
            assert!(hash_without(&" ".repeat(MAX_SORTED_BYTES + 1), &ignored).is_err());
        }
    }

    #[derive(Debug)]
    struct NoEndpoints;

    #[async_trait::async_trait]
    impl StateEndpoints for NoEndpoints {
        async fn open_transfer(&self) -> Result<Box<dyn StateTransfer>, String> {
            Err("no endpoints".into())
        }

        fn timeout(&self) -> std::time::Duration {
            std::time::Duration::ZERO
        }
    }

    #[test]
    fn only_their_own_setting_decides_whether_files_are_checked_under_load() {
        for (path, every_ms, setting, expected) in
            [(VOLUME, 1000, false, false), (VOLUME, 5000, true, true), ("/state", 5000, false, true)]
        {
            let (_, config) = watch::channel(Some(StateCheck { path: path.into(), every_ms }));
            let files = FileChecker::new("volume".into(), Default::default(), watch::channel(setting).1);
            let checker = StateChecker::new(Arc::new(NoEndpoints), config).with_files(Some(files));
            assert_eq!(checker.runs_under_load(), expected, "{path} every {every_ms} ms");
        }
    }
}
