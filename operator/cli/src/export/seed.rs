//! Builds an export from an application's existing data, which is only read.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use decree_sidecar::backup::{self, Error};

use crate::{output, requests};

pub(super) enum Seed {
    Files(PathBuf),
    /// A saved state and its content type.
    State(PathBuf, Option<String>),
    Requests(PathBuf),
}

impl Seed {
    pub(super) fn path(&self) -> &Path {
        let (Self::Files(path) | Self::State(path, _) | Self::Requests(path)) = self;
        path
    }

    /// Blocks until the export is written.
    pub(super) fn write(self, class: Option<String>, scratch: &Path, out: impl Write) -> Result<()> {
        let name = self.path().display().to_string();
        let unreadable = || format!("cannot read {name}");
        let metadata = self.path().metadata().with_context(unreadable)?;
        match self {
            Self::Files(path) => {
                ensure!(
                    metadata.is_dir(),
                    "{name} is not a directory. Pass the directory that holds the files."
                );
                ensure!(path.read_dir().with_context(unreadable)?.next().is_some(), "{name} is empty");
                Ok(backup::seed_from_files(&path.canonicalize()?, class, scratch, out)?)
            }
            Self::State(path, content_type) => {
                ensure!(!metadata.is_dir(), "{name} is a directory. Pass it to --from-files instead.");
                let is_json =
                    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
                let content_type = content_type.or(is_json.then(|| "application/json".to_owned()));
                let body = File::open(&path).with_context(unreadable)?;
                Ok(backup::seed_from_state((body, content_type), class, scratch, out)?)
            }
            Self::Requests(path) => {
                ensure!(metadata.is_file(), "{name} must be a regular file, because it is read twice");
                if class.is_some() {
                    output::note("warning: --class has no effect, because every class receives the requests");
                }
                let mut count = 0;
                for command in requests::read_for_log(&path)? {
                    command?;
                    count += 1;
                }
                ensure!(count > 0, "{name} has no requests");
                let commands = requests::read_for_log(&path)?
                    .chain([Err(anyhow!("{name} changed while it was read"))])
                    .map(|command| command.map_err(|error| Error::Invalid(format!("{error:#}"))));
                Ok(backup::seed_from_requests(count, commands, out)?)
            }
        }
    }
}
