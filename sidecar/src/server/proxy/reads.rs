//! Selects the consistency of a read: the client's `decree-read` header, or else the engine's default.

use decree_wire::attributes::header::READ;
use decree_wire::document::Reads;
use http::HeaderMap;

use crate::server::problem::Problem;

/// Returns the read mode for a request.
///
/// # Errors
/// Rejects an unknown header value, because the client may depend on the consistency it asked for.
pub(super) fn read_mode(headers: &HeaderMap, engine: Reads) -> Result<Reads, Problem> {
    match headers.get(READ).map(|value| value.as_bytes().to_ascii_lowercase()).as_deref() {
        None => Ok(engine),
        Some(b"local") => Ok(Reads::Local),
        Some(b"barrier") => Ok(Reads::Barrier),
        Some(_) => Err(Problem::bad_request("the decree-read header must be \"barrier\" or \"local\"")),
    }
}
