//! Lets the simulation end the process at a commit.

use std::fmt;

use super::error::Error;

/// When the process dies, relative to an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Before,
    After,
}

/// Decides whether the process dies at a commit, which then returns an error.
pub struct CrashPoint(pub Box<dyn Fn() -> Option<Crash> + Send + Sync>);

impl fmt::Debug for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CrashPoint")
    }
}

impl CrashPoint {
    pub(super) fn around(&self, commit: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let crash = self.0();
        if crash != Some(Crash::Before) {
            commit()?;
        }
        crash.map_or(Ok(()), |_| Err(Error::during("write")("the process crashed")))
    }
}
