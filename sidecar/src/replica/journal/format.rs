//! The journal's format version.
//!
//! The version is in the file in which fjall keeps its own, because format 1 was a fjall database.

use std::fs;
use std::path::Path;

use super::error::Error;
use super::store::Store;
use super::window::Window;

pub(super) const VERSION: u32 = 4;
const VERSION_FILE: &str = "version";
const VERSION_PREFIX: &str = "decree journal ";
/// How fjall's version file starts.
const FJALL_PREFIX: &[u8] = b"FJL";

/// Creates an empty journal in `folder`.
pub(super) fn create(folder: &Path) -> Result<Store, Error> {
    Window::create(folder)?;
    write_version(folder, VERSION)?;
    Store::create(folder)
}

pub(super) fn read_version(folder: &Path) -> Result<u32, Error> {
    let content = fs::read(folder.join(VERSION_FILE)).map_err(Error::reading("open"))?;
    if content.starts_with(FJALL_PREFIX) {
        return Ok(1);
    }
    let number =
        || str::from_utf8(&content).ok()?.strip_prefix(VERSION_PREFIX)?.strip_suffix('\n')?.parse().ok();
    number().filter(|version: &u32| *version > 1).ok_or_else(|| Error::damaged("the version file is corrupt"))
}

pub(super) fn write_version(folder: &Path, version: u32) -> Result<(), Error> {
    let temporary = folder.join("version.new");
    fs::write(&temporary, format!("{VERSION_PREFIX}{version}\n"))
        .and_then(|()| fs::rename(&temporary, folder.join(VERSION_FILE)))
        .map_err(Error::during("open"))
}
