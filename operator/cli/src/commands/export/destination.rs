//! Where an export goes. A file appears only once it is complete, verified and on disk.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, IsTerminal, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use decree_sidecar::backup::{self, Summary};
use tempfile::{Builder, TempDir};

use crate::util::progress::Progress;

const TEMPORARY_PREFIX: &str = ".decree-export-";

pub(super) struct Destination {
    /// Without symbolic links. `None` for standard output.
    file: Option<PathBuf>,
    /// Holds the temporary files. It is the file's directory, because /tmp is often small.
    directory: PathBuf,
}

impl Destination {
    pub(super) fn new(output: &Path) -> Result<Self> {
        if output.as_os_str() == "-" {
            ensure!(
                !io::stdout().is_terminal(),
                "standard output is a terminal. Redirect it, or pass -o FILE."
            );
            let directory =
                std::env::temp_dir().canonicalize().context("cannot use the temporary directory")?;
            return Ok(Self { file: None, directory });
        }
        let file = resolve(output).with_context(|| format!("cannot write {}", output.display()))?;
        Ok(Self { directory: file.parent().unwrap_or(&file).to_owned(), file: Some(file) })
    }

    /// Whether writing would change the file or directory `source`.
    pub(super) fn is_within(&self, source: &Path) -> bool {
        source
            .canonicalize()
            .is_ok_and(|source| self.file.as_ref().unwrap_or(&self.directory).starts_with(source))
    }

    /// A private directory for the snapshots on their way into the export.
    pub(super) fn scratch(&self) -> Result<TempDir> {
        Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(&self.directory)
            .with_context(|| format!("cannot write to {}", self.directory.display()))
    }

    /// Stores and verifies what `produce` writes. If this fails or is dropped, an earlier file stays as it is.
    pub(super) async fn write<F>(&self, produce: impl FnOnce(PipeWriter) -> F) -> Result<Summary>
    where
        F: Future<Output = Result<()>>,
    {
        let (to, temporary) = if self.file.is_some() {
            // Its mode is 0600.
            let (file, path) =
                Builder::new().prefix(TEMPORARY_PREFIX).tempfile_in(&self.directory)?.into_parts();
            (file, Some(path))
        } else {
            (File::from(io::stdout().as_fd().try_clone_to_owned()?), None)
        };
        let (from, out) = io::pipe()?;
        let copied = tokio::task::spawn_blocking(move || {
            let mut tee = Tee { from: Progress::new("Exporting", None).reader(from), to, is_at_end: false };
            let verified = backup::verify(&mut tee);
            (verified, tee.is_at_end, tee.to)
        });
        let produced = produce(out).await;
        let (verified, is_at_end, written) = copied.await?;
        // The side that fails first closes the pipe, and so makes the other one fail.
        if is_at_end {
            produced?;
        }
        let summary = verified?;
        if let (Some(temporary), Some(file)) = (temporary, &self.file) {
            let persist = || -> io::Result<()> {
                written.sync_all()?;
                temporary.persist(file)?;
                File::open(&self.directory)?.sync_all()
            };
            persist().with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(summary)
    }
}

/// The path that the export is renamed to. That must not replace a device or a symbolic link.
fn resolve(output: &Path) -> Result<PathBuf> {
    match output.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let output = std::path::absolute(output)?;
            let (directory, name) = output.parent().zip(output.file_name()).context("it has no file name")?;
            Ok(directory.canonicalize()?.join(name))
        }
        metadata => {
            ensure!(
                metadata?.is_file(),
                "it is not a regular file. Name a file, or pass -o - for standard output."
            );
            Ok(output.canonicalize()?)
        }
    }
}

/// Copies everything that is read from it.
struct Tee<R> {
    from: R,
    to: File,
    is_at_end: bool,
}

impl<R: Read> Read for Tee<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.is_at_end |= length == 0 && !buffer.is_empty();
        let written = self.to.write_all(&buffer[..length]);
        written.map_err(|error| io::Error::other(format!("cannot write the output: {error}")))?;
        Ok(length)
    }
}
