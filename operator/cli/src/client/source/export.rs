//! An export that is open for queries.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use anyhow::{Context, Result};
use decree_sidecar::backup::Summary;
use decree_sidecar::inspect::ExportFile;
use decree_wire::position::EngineName;

use crate::util::input::Input;
use crate::util::progress::Progress;

#[derive(Debug)]
pub(crate) struct Export {
    pub(crate) input: Input,
    pub(super) file: ExportFile,
}

impl Export {
    /// Reads and verifies the whole file.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let input = Input::new(path)?;
        let read = || -> Result<ExportFile> {
            let file = File::open(input.path())?;
            let progress = Progress::new("Verifying", Some(file.metadata()?.len()));
            Ok(ExportFile::open(BufReader::new(progress.reader(file)))?)
        };
        let mut file = read().with_context(|| format!("cannot read {}", input.name))?;
        if let Some(classes) =
            file.summary().spec.as_ref().and_then(|spec| spec["agents"].as_array()).cloned()
        {
            let replicating = classes.iter().filter(|class| class["replicate"].is_object());
            file.set_replicating(
                replicating.filter_map(|class| class["class"].as_str().map(String::from)).collect(),
            );
        }
        Ok(Self { input, file })
    }

    pub(crate) fn summary(&self) -> &Summary {
        self.file.summary()
    }

    /// An export that was built from an application's data has no engine, so it gets a fixed name.
    pub(super) fn name(&self) -> EngineName {
        self.summary()
            .engine
            .clone()
            .unwrap_or_else(|| EngineName { namespace: "local".into(), name: "export".into() })
    }
}
