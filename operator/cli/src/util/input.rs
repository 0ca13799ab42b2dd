//! Opens the files that a command line names. Each can be `-` for standard input, a pipe, or compressed with gzip.

use std::fs::{self, File};
use std::io::{self, Cursor, ErrorKind, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail, ensure};
use decree_sidecar::backup::Packaging;
use flate2::read::MultiGzDecoder;
use serde::de::DeserializeOwned;

use crate::util::progress::Progress;

/// The name of `path` in messages.
pub(crate) fn name(path: &Path) -> String {
    if is_stdin(path) { "standard input".into() } else { path.display().to_string() }
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Opens the file without unpacking it.
pub(crate) fn open_raw(path: &Path) -> Result<File> {
    static IS_STDIN_TAKEN: AtomicBool = AtomicBool::new(false);
    if !is_stdin(path) {
        return Ok(File::open(path)?);
    }
    ensure!(!IS_STDIN_TAKEN.swap(true, Ordering::Relaxed), "only one of the files can be -");
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// Opens the file's content, to be read once.
pub(crate) fn open(path: &Path) -> Result<Box<dyn Read>> {
    let (mut packaging, mut content) = peek(open_raw(path)?)?;
    if packaging == Some(Packaging::GZIP) {
        (packaging, content) = peek(Gzip(MultiGzDecoder::new(content)))?;
    }
    if let Some(packaging) = packaging {
        bail!("it is {packaging}. {}", unpack_advice(packaging, path));
    }
    Ok(content)
}

/// Parses a plain file. Returns `None` if the file does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let unreadable = || format!("cannot read {}", path.display());
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.with_context(unreadable)?).map(Some).with_context(unreadable),
    }
}

pub(crate) fn unpack_advice(packaging: Packaging, path: &Path) -> String {
    let file = if path.is_file() { path.to_str().and_then(|path| shlex::try_quote(path).ok()) } else { None };
    format!(
        "To use its content, pipe in `{} {}` and pass -.",
        packaging.unpack,
        file.as_deref().unwrap_or("FILE")
    )
}

/// How a regular file is packaged. Anything else is left unread.
pub(crate) fn packaging(path: &Path) -> Option<Packaging> {
    peek(path.is_file().then(|| File::open(path))?.ok()?).ok()?.0
}

fn peek(mut from: impl Read + 'static) -> io::Result<(Option<Packaging>, Box<dyn Read>)> {
    let mut head = Vec::new();
    from.by_ref().take(Packaging::HEAD_BYTES).read_to_end(&mut head)?;
    Ok((Packaging::detect(&head), Box::new(Cursor::new(head).chain(from))))
}

/// Names the format in the decoder's errors.
struct Gzip(MultiGzDecoder<Box<dyn Read>>);

impl Read for Gzip {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.raw_os_error() {
            Some(_) => error,
            None => io::Error::other(format!("the gzip data is truncated or damaged ({error})")),
        })
    }
}

/// A file's content that can be read repeatedly.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) name: String,
    path: PathBuf,
    /// A copy of a stream or of unpacked content. It has no directory entry, so that no signal can leave it behind.
    _copy: Option<File>,
}

impl Input {
    pub(crate) fn new(path: &Path) -> Result<Self> {
        let name = name(path);
        if !is_stdin(path) && path.is_file() && packaging(path).is_none() {
            return Ok(Self { name, path: path.into(), _copy: None });
        }
        let content = open(path).with_context(|| format!("cannot read {name}"))?;
        let failed = || format!("cannot copy {name} to {}", std::env::temp_dir().display());
        let mut copy = tempfile::tempfile().with_context(failed)?;
        io::copy(&mut Progress::new("Reading", None).reader(content), &mut copy).with_context(failed)?;
        Ok(Self { name, path: format!("/proc/self/fd/{}", copy.as_raw_fd()).into(), _copy: Some(copy) })
    }

    /// Where this process can open the content as a regular file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}
