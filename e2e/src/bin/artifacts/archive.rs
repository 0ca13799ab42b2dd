//! Writes the archive of the `decree` command.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use decree_e2e::install;
use tar::{Builder, EntryType, Header};

const PROGRAM: &str = "decree";
/// The names under which kubectl looks for a plugin and for its shell completions.
const LINKS: [&str; 2] = ["kubectl-decree", "kubectl_complete-decree"];
const DOCUMENTS: [&str; 2] = ["LICENSE", "README.md"];

/// A Linux executable.
#[derive(Debug)]
pub(crate) struct Binary {
    content: Vec<u8>,
    /// As `uname -m` prints it.
    architecture: &'static str,
}

impl Binary {
    /// Takes the architecture from the ELF header, because the binary may be cross-compiled.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let content = fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let is_elf = content.starts_with(b"\x7fELF");
        // `e_machine`, in little-endian order.
        let architecture = match content.get(18..20) {
            Some([62, 0]) if is_elf => "x86_64",
            Some([183, 0]) if is_elf => "aarch64",
            _ => bail!("{} is not a Linux executable for x86_64 or aarch64", path.display()),
        };
        Ok(Self { content, architecture })
    }
}

/// Writes the archive to `out` and returns its name. It holds one directory, which is named like the archive.
///
/// `notices` are files in `out` to include.
pub(crate) fn write(
    binary: &Binary,
    version: &str,
    checkout: &Path,
    notices: &[String],
    out: &Path,
) -> Result<String> {
    let name = format!("{PROGRAM}-{version}-linux-{}", binary.architecture);
    let path = out.join(format!("{name}.tar"));
    let mut tar = Builder::new(File::create(&path).with_context(|| format!("create {}", path.display()))?);
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let header = |kind: EntryType, mode: u32, size: usize| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size as u64);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now);
        header
    };
    let mut add = |file: &str, mode: u32, content: &[u8]| {
        tar.append_data(
            &mut header(EntryType::Regular, mode, content.len()),
            format!("{name}/{file}"),
            content,
        )
    };
    add(PROGRAM, 0o755, &binary.content)?;
    for document in DOCUMENTS {
        add(
            document,
            0o644,
            &fs::read(checkout.join(document)).with_context(|| format!("read {document}"))?,
        )?;
    }
    for notice in notices {
        add(notice, 0o644, &fs::read(out.join(notice)).with_context(|| format!("read {notice}"))?)?;
    }
    for link in LINKS {
        tar.append_link(&mut header(EntryType::Symlink, 0o777, 0), format!("{name}/{link}"), PROGRAM)?;
    }
    tar.into_inner().with_context(|| format!("write {}", path.display()))?;
    install::check(Command::new("gzip").args(["--no-name", "--"]).arg(&path), "gzip")?;
    Ok(format!("{name}.tar.gz"))
}
