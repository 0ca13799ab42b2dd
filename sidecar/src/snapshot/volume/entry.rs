//! A file, directory or link in a volume, and the metadata that a snapshot keeps of it.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::{self, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// The extended attributes that a file's owner can set. The others belong to the node, such as SELinux labels.
const ATTRIBUTE_PREFIXES: [&[u8]; 2] = [b"user.", b"system.posix_acl_"];
/// Linux's limit on an extended attribute, and on the list of their names.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// Its postcard encoding is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Relative to the volume's root.
    pub(crate) path: Box<[u8]>,
    pub(crate) kind: Kind,
    pub(crate) mode: u32,
    /// The modification time since the Unix epoch.
    pub(crate) seconds: i64,
    pub(crate) nanoseconds: u32,
    /// Sorted by name.
    pub(crate) attributes: Box<[Attribute]>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    File {
        length: u64,
    },
    Symlink {
        target: Box<[u8]>,
    },
    /// Another name for the earlier file at the path `original`.
    HardLink {
        original: Box<[u8]>,
    },
}

/// An extended attribute.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

pub(crate) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

impl Entry {
    pub(crate) fn path(&self) -> &Path {
        as_path(&self.path)
    }

    /// The length of a file, or else 0.
    pub(crate) fn length(&self) -> u64 {
        if let Kind::File { length } = self.kind { length } else { 0 }
    }

    /// The mode, without the bits that would let a file run as another user.
    fn permissions(&self) -> Permissions {
        let mask = if self.kind == Kind::Directory { 0o3777 } else { 0o777 };
        Permissions::from_mode(self.mode & mask)
    }

    pub(crate) fn times(&self) -> Timestamps {
        let time = Timespec { tv_sec: self.seconds, tv_nsec: self.nanoseconds.into() };
        Timestamps { last_access: time, last_modification: time }
    }

    /// A hash of what must not change during a copy. A directory's time may, because excluded files change it.
    pub(crate) fn version(&self, content: u128) -> u64 {
        let seconds = matches!(self.kind, Kind::File { .. }).then_some(self.seconds);
        let mut hasher = DefaultHasher::new();
        (&self.kind, self.mode, seconds, &self.attributes, content).hash(&mut hasher);
        hasher.finish()
    }

    /// Gives a writable file or directory exactly this metadata.
    pub(crate) fn apply_to(&self, file: &File) -> io::Result<()> {
        for stale in read_attributes(file)?.iter().filter(|found| !self.attributes.contains(found)) {
            fs::fremovexattr(file, &stale.name[..])?;
        }
        // Access control lists come last, because they can make the file read-only.
        for Attribute { name, value } in self.attributes.iter().rev().filter(|wanted| is_kept(&wanted.name)) {
            match fs::fsetxattr(file, &name[..], value, XattrFlags::empty()) {
                Err(Errno::NOTSUP) => tracing::warn!(
                    path = ?self.path(),
                    "cannot restore an extended attribute, because the volume's file system does not support it"
                ),
                result => result?,
            }
        }
        file.set_permissions(self.permissions())?;
        Ok(fs::futimens(file, &self.times())?)
    }
}

fn is_kept(attribute: &[u8]) -> bool {
    ATTRIBUTE_PREFIXES.iter().any(|prefix| attribute.starts_with(prefix))
}

pub(super) fn read_attributes(file: &File) -> io::Result<Box<[Attribute]>> {
    if matches!(fs::flistxattr_query(file), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(Box::default());
    }
    let mut buffer = vec![0_u8; MAX_ATTRIBUTE_BYTES];
    let length = fs::flistxattr(file, &mut buffer[..])?;
    let names = buffer[..length].split(|byte| *byte == 0).filter(|name| is_kept(name));
    let mut names: Vec<Vec<u8>> = names.map(<[u8]>::to_vec).collect();
    names.sort();
    let mut attributes = Vec::new();
    for name in names {
        match fs::fgetxattr(file, &name[..], &mut buffer[..]) {
            Err(Errno::NODATA) => {}
            length => attributes.push(Attribute { name, value: buffer[..length?].to_vec() }),
        }
    }
    Ok(attributes.into())
}
