//! Recognizes the compression and archive formats in which backup tools wrap a file.

use std::fmt;

/// A format that wraps other data. It displays as a noun with its article.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packaging {
    name: &'static str,
    /// The command that writes the content of such a file to standard output.
    pub unpack: &'static str,
}

impl Packaging {
    /// The length of a file's beginning that suffices to recognize every format.
    pub const HEAD_BYTES: u64 = 512;
    /// The format of `gzip`.
    pub const GZIP: Self = Self { name: "a file compressed with gzip", unpack: "gzip -dc" };

    /// The format of the file that begins with `head`.
    pub fn detect(head: &[u8]) -> Option<Self> {
        let (name, unpack) = match head {
            [0x1f, 0x8b, ..] => return Some(Self::GZIP),
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => ("a zip archive", "unzip -p"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => ("a file compressed with zstd", "zstd -dc"),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => ("a file compressed with xz", "xz -dc"),
            [b'B', b'Z', b'h', b'1'..=b'9', ..] => ("a file compressed with bzip2", "bzip2 -dc"),
            _ if matches!(head.get(257..265), Some(b"ustar\x0000" | b"ustar  \0")) => {
                ("a tar archive", "tar -xOf")
            }
            _ => return None,
        };
        Some(Self { name, unpack })
    }
}

impl fmt::Display for Packaging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
