//! Reads the certificates that the application trusts, which the hook leaves in its status directory.

use std::io::Read;
use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::status_files;

const FILE: &str = "trust.pem";
const MAX_BYTES: u64 = 4 << 20;

/// When the hook last wrote them.
pub(crate) fn written(directory: &Path) -> Option<SystemTime> {
    directory.join(FILE).symlink_metadata().and_then(|file| file.modified()).ok()
}

/// Skips what is not a certificate.
pub(crate) fn certificates(directory: &Path) -> Vec<CertificateDer<'static>> {
    let mut pem = Vec::new();
    if let Some(file) = status_files::open(&directory.join(FILE)) {
        // A call that needs a missing certificate fails with its own message.
        let _ = file.take(MAX_BYTES).read_to_end(&mut pem);
    }
    CertificateDer::pem_slice_iter(&pem).flatten().collect()
}
