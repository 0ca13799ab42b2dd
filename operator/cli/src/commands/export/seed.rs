//! Builds an export from an application's existing data, which is only read.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_sidecar::backup::{self, Error};

use super::links;
use crate::util::input::{self, Input};
use crate::util::{output, requests};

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
        let name = input::name(self.path());
        let unreadable = || format!("cannot read {name}");
        match self {
            Self::Files(path) => {
                if let Some(packaging) = input::packaging(&path) {
                    bail!("{name} is not a directory, but {packaging}. Unpack it first.");
                }
                ensure!(
                    path.as_os_str() != "-" && path.metadata().with_context(unreadable)?.is_dir(),
                    "{name} is not a directory. Pass the directory that holds the files."
                );
                ensure!(path.read_dir().with_context(unreadable)?.next().is_some(), "{name} is empty");
                let root = path.canonicalize()?;
                if let Some(warning) = links::warning(&root) {
                    output::note(&warning);
                }
                Ok(backup::seed_from_files(&root, class, scratch, out)?)
            }
            Self::State(path, content_type) => {
                ensure!(!path.is_dir(), "{name} is a directory. Pass it to --from-files instead.");
                let is_json =
                    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
                let content_type = content_type.or(is_json.then(|| "application/json".to_owned()));
                // An application may save and load its state in such a format.
                if let Some(packaging) = input::packaging(&path) {
                    let advice = input::unpack_advice(packaging, &path);
                    output::note(&format!(
                        "warning: {name} is {packaging}, and is loaded as it is. {advice}"
                    ));
                }
                let body = input::open_raw(&path).with_context(unreadable)?;
                Ok(backup::seed_from_state((body, content_type), class, scratch, out)?)
            }
            Self::Requests(path) => {
                if class.is_some() {
                    output::note("warning: --class has no effect, because every class receives the requests");
                }
                let file = Input::new(&path)?;
                let count = requests::check(&file, requests::read_for_log(&file)?)?;
                ensure!(count > 0, "{name} has no requests");
                let commands = requests::read_for_log(&file)?
                    .chain([Err(anyhow!("{name} changed while it was read"))])
                    .map(|command| command.map_err(|error| Error::Invalid(format!("{error:#}"))));
                Ok(backup::seed_from_requests(count, commands, out)?)
            }
        }
    }
}
