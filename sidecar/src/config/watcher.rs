//! Watches the sidecar configuration, reloads it on change and keeps the last valid version.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::local_api::TOKEN_FILE;
use decree_wire::document::{self, Document};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::credentials::{self, Credentials};
use super::{standalone, stored_skips};

/// Poll interval. The kubelet updates a mounted Secret by swapping its `..data` symlink, so file events are
/// unreliable.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// File size limit. A real configuration is a few kilobytes.
const MAX_BYTES: u64 = 4 << 20;

/// The current state of the sidecar configuration.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The last valid configuration, or `None` until one has been loaded.
    pub current: Option<Arc<Document>>,
    /// The credentials loaded together with `current`.
    pub credentials: Arc<Credentials>,
    /// Why the file on disk was rejected, if it was.
    pub trouble: Option<String>,
}

/// Receives configuration updates.
pub type ConfigUpdates = watch::Receiver<State>;

/// Why the configuration was rejected.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot read the sidecar configuration at {path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{0} exceeds the size limit of {MAX_BYTES} bytes")]
    TooLarge(PathBuf),
    #[error("cannot load the credentials for the sidecar configuration: {0}")]
    Credentials(#[from] credentials::Error),
    #[error("cannot store the skipped commands in {path}: {source}")]
    Skips { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Document(#[from] document::Error),
}

/// Polls the configuration at `path`, which is a file or the directory of a mounted Secret.
#[derive(Debug)]
pub struct Watch {
    path: PathBuf,
    class: Option<String>,
    /// The state directory, in which a Raft member stores the skips.
    state: Option<PathBuf>,
    last_read: Option<Result<Files, String>>,
    sender: watch::Sender<State>,
}

impl Watch {
    /// Creates the watcher and loads the configuration synchronously. `class` is this pod's class, or `None`
    /// if the engine has only one. With a `state` directory, the configuration also has the skips that are stored there.
    pub fn new(path: PathBuf, class: Option<String>, state: Option<PathBuf>) -> (Self, ConfigUpdates) {
        let (sender, config_updates) = watch::channel(State::default());
        let mut watch = Self { path, class, state, last_read: None, sender };
        watch.reload();
        (watch, config_updates)
    }

    /// Polls until `stop` is canceled.
    pub async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => self.reload(),
            }
        }
    }

    fn reload(&mut self) {
        let read = read(&self.path).map_err(|error| error.to_string());
        if self.last_read.as_ref() == Some(&read) {
            return;
        }
        let parsed = read.as_ref().map(|files| self.load(files));
        // The volume may have room again at the next poll.
        let is_final = !matches!(parsed, Ok(Err(Error::Skips { .. })));
        let parsed = match parsed {
            Ok(parsed) => parsed.map_err(|error| error.to_string()),
            Err(error) => Err(error.clone()),
        };
        match parsed {
            Ok((document, credentials)) => {
                tracing::info!(engine = %document.engine, "loaded the sidecar configuration");
                let current = Some(Arc::new(document));
                let credentials = Arc::new(credentials);
                self.sender.send_replace(State { current, credentials, trouble: None });
            }
            Err(trouble) => {
                tracing::warn!(%trouble, "cannot load the sidecar configuration; keeping any previous one");
                self.sender.send_modify(|state| state.trouble = Some(trouble));
            }
        }
        self.last_read = is_final.then_some(read);
    }

    fn load(&self, files: &Files) -> Result<(Document, Credentials), Error> {
        let (mut document, credentials) = parse(files, self.class.as_deref())?;
        if let Some(state) = &self.state {
            let stored = stored_skips::synchronize(state, &mut document);
            stored.map_err(|source| Error::Skips { path: state.clone(), source })?;
        }
        Ok((document, credentials))
    }
}

/// Names and contents of the configuration file, then of each file that it references. `None` marks a missing
/// file.
type Files = Vec<(String, Option<Vec<u8>>)>;

fn parse(files: &Files, class: Option<&str>) -> Result<(Document, Credentials), Error> {
    let bytes = files.first().and_then(|(_, bytes)| bytes.as_deref()).unwrap_or_default();
    let mut document = Document::read(bytes)?;
    standalone::add_defaults(&mut document);
    let read_sibling = |name: &str| {
        let file = files.iter().skip(1).find(|(file, _)| file == name);
        file.and_then(|(_, bytes)| bytes.as_deref())
    };
    let credentials = credentials::load(&document, class, read_sibling)?;
    Ok((document, credentials))
}

fn read(path: &Path) -> Result<Files, Error> {
    let io = |source| Error::Io { path: path.to_owned(), source };
    let (folder, file) = if std::fs::metadata(path).map_err(io)?.is_dir() {
        // The kubelet replaces all files atomically through this symlink. Resolve it once for a consistent
        // read.
        let data = std::fs::canonicalize(path.join("..data")).unwrap_or_else(|_| path.to_owned());
        (data.clone(), data.join(document::FILE))
    } else {
        (path.parent().map(Path::to_owned).unwrap_or_default(), path.to_owned())
    };
    let bytes = read_file(&file)?.ok_or_else(|| io(std::io::ErrorKind::NotFound.into()))?;
    let mut files = vec![(document::FILE.to_owned(), Some(bytes.clone()))];
    if let Ok(document) = Document::read(&bytes) {
        for name in document.files().chain([&TOKEN_FILE.to_owned()]) {
            files.push((name.clone(), read_file(&folder.join(name))?));
        }
    }
    Ok(files)
}

/// Returns `None` if the file does not exist.
fn read_file(file: &Path) -> Result<Option<Vec<u8>>, Error> {
    let io = |source| Error::Io { path: file.to_owned(), source };
    match std::fs::metadata(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io(error)),
        Ok(metadata) if metadata.len() > MAX_BYTES => return Err(Error::TooLarge(file.to_owned())),
        Ok(_) => {}
    }
    std::fs::read(file).map(Some).map_err(io)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"{"level":1,"engine":{"namespace":"a","name":"b"},"cluster":"c","heartbeatMs":1000,
        "kafka":{"bootstrapServers":["k:9092"],"topic":"t","heartbeats":"h"},
        "classes":[{"name":"x","port":80,"overdueAfterMs":1,"mode":{"apply":{"path":"/"}}}]}"#;

    #[test]
    fn an_invalid_configuration_is_reported_and_the_last_valid_one_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let (mut watch, config_updates) = Watch::new(folder.path().to_owned(), None, None);
        assert!(config_updates.borrow().current.is_none() && config_updates.borrow().trouble.is_some());

        let swap = |text: &str, generation: &str| {
            // Like the kubelet: write a new directory, then rename a symlink over the old one.
            let data = folder.path().join(generation);
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join(document::FILE), text).unwrap();
            std::os::unix::fs::symlink(&data, folder.path().join("..data_tmp")).unwrap();
            std::fs::rename(folder.path().join("..data_tmp"), folder.path().join("..data")).unwrap();
        };
        std::os::unix::fs::symlink("..data/document.json", folder.path().join(document::FILE)).unwrap();
        swap(GOOD, "..1");
        watch.reload();
        assert!(config_updates.borrow().current.is_some() && config_updates.borrow().trouble.is_none());

        let sasl = GOOD.replace(
            r#""heartbeats":"h""#,
            r#""heartbeats":"h","sasl":{"mechanism":"SCRAM-SHA-512","username":"u","password":"p"}"#,
        );
        swap(&sasl, "..1a");
        watch.reload();
        assert!(
            config_updates.borrow().credentials.sasl.is_none(),
            "the last valid configuration stays in use"
        );
        let trouble = config_updates.borrow().trouble.clone().unwrap();
        assert!(trouble.contains("file u"), "{trouble}");
        for (file, text) in [("u", "name"), ("p", "word")] {
            std::fs::write(folder.path().join("..1a").join(file), text).unwrap();
        }
        watch.reload();
        let password =
            |expected: &str| config_updates.borrow().credentials.sasl.as_ref().unwrap().password == expected;
        assert!(password("word"));
        std::fs::write(folder.path().join("..1a/p"), "another").unwrap();
        watch.reload();
        assert!(password("another"), "a change of the password alone triggers a reload");

        swap("{}", "..2");
        watch.reload();
        assert!(config_updates.borrow().current.is_some());
        assert!(
            config_updates
                .borrow()
                .trouble
                .as_deref()
                .unwrap()
                .contains("cannot parse the sidecar configuration")
        );
    }

    #[test]
    fn only_the_pods_own_class_needs_its_delivery_headers_file() {
        let folder = tempfile::tempdir().unwrap();
        let class = |name: &str| {
            format!(
                r#"{{"name":"{name}","port":80,"overdueAfterMs":1,"mode":{{"apply":{{"path":"/"}}}},"deliverHeaders":"of-{name}"}}"#
            )
        };
        let (classes, _) = GOOD.split_once(r#""classes""#).unwrap();
        let document = format!(r#"{classes}"classes":[{},{}]}}"#, class("x"), class("y"));
        std::fs::write(folder.path().join(document::FILE), document).unwrap();
        std::fs::write(folder.path().join("of-x"), r#"{"Authorization":"a"}"#).unwrap();
        let load =
            |class: &str| Watch::new(folder.path().to_owned(), Some(class.into()), None).1.borrow().clone();
        let state = load("x");
        assert!(state.current.is_some() && state.trouble.is_none(), "{:?}", state.trouble);
        assert_eq!(state.credentials.deliver_headers["authorization"], "a");
        assert!(load("y").trouble.unwrap().contains("file of-y"));
    }
}
