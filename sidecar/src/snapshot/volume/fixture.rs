//! Random volumes for tests, and a description of one that does not use the code under test.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::XattrFlags;
use xxhash_rust::xxh3::xxh3_64;

/// `a/b` sorts before `a.b` as a path, but after it as bytes.
const NAMES: [&[u8]; 4] = [b"a", b"a.b", b"b", b"caf\xe9\n"];
const SIZES: [u64; 9] = [0, 1, 100, 4095, 4096, 4097, 8192, 20_000, 600_000];
const ATTRIBUTES: [&str; 2] = ["user.a", "user.b"];

/// Bytes that do not compress.
pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = Random(seed);
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&random.number().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Changes a file in place, and keeps its modification time.
pub(crate) fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(bytes, offset).unwrap();
    file.set_modified(modified).unwrap();
}

pub(crate) struct Random(pub(crate) u64);

impl Random {
    fn number(&mut self) -> u64 {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.number() as usize % items.len()]
    }

    /// A path that leads through no link.
    fn path(&mut self, root: &Path) -> PathBuf {
        let path = root.join(OsStr::from_bytes(self.pick(&NAMES)));
        if !path.is_symlink() && path.is_dir() && self.pick(&[true, true, true, false]) {
            self.path(&path)
        } else {
            path
        }
    }

    /// Makes `count` changes under `root`. Some create links to `outside`.
    pub(crate) fn change(&mut self, root: &Path, outside: &Path, count: usize) {
        for _ in 0..count {
            while self.try_change(root, outside).is_err() {}
        }
    }

    fn try_change(&mut self, root: &Path, outside: &Path) -> io::Result<()> {
        let path = self.path(root);
        if path.is_symlink() {
            return fs::remove_file(path);
        }
        let open = || OpenOptions::new().write(true).create(true).truncate(false).open(&path);
        let size = self.pick(&SIZES);
        match self.number() % 16 {
            0..3 => fs::create_dir(&path),
            3 => super::folder::remove(&path),
            4 => fs::rename(&path, self.path(root)),
            5 => symlink(outside, &path),
            6 | 7 => {
                let original = self.path(root);
                if original.is_symlink() { Ok(()) } else { fs::hard_link(original, &path) }
            }
            8 => open()?.set_len(size),
            9 => open()?.write_all_at(&vec![0; size as usize], self.pick(&SIZES)),
            10 => fs::set_permissions(&path, Permissions::from_mode(self.pick(&[0o500, 0o750, 0o777]))),
            11 => File::open(&path)?.set_modified(UNIX_EPOCH + Duration::from_nanos(self.number() >> 4)),
            12 => Ok(rustix::fs::setxattr(
                &path,
                self.pick(&ATTRIBUTES),
                &size.to_le_bytes(),
                XattrFlags::empty(),
            )?),
            _ => open()?.write_all_at(&noise(self.number(), size as usize), self.pick(&SIZES)),
        }
    }
}

/// Everything that a restore must reproduce, by path.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder)).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let metadata = entry.metadata().unwrap();
            let content = if metadata.is_file() {
                format!("{:x} with {} names", xxh3_64(&fs::read(&path).unwrap()), metadata.nlink())
            } else {
                format!("{:?}", fs::read_link(&path).ok())
            };
            let attributes = ATTRIBUTES.map(|name| {
                let mut value = [0_u8; 8];
                rustix::fs::lgetxattr(&path, name, &mut value).ok().map(|_| value)
            });
            let modified = metadata.modified().unwrap();
            let relative = folder.join(entry.file_name());
            if metadata.is_dir() {
                folders.push(relative.clone());
            }
            found.insert(relative, format!("{:o} {content} {modified:?} {attributes:?}", metadata.mode()));
        }
    }
    found.remove(Path::new(super::folder::MARKER));
    found
}
