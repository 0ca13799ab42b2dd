//! Finds misspelled HTTP methods. Any token is a valid method, so an unknown one is never an error.

use crate::util::output::excerpt;

const STANDARD: [&str; 10] =
    ["POST", "PUT", "GET", "PATCH", "DELETE", "HEAD", "OPTIONS", "QUERY", "TRACE", "CONNECT"];
/// The methods of WebDAV, CalDAV and caches.
const EXTENSIONS: &str =
    "ACL COPY LINK LOCK MKCALENDAR MKCOL MOVE PROPFIND PROPPATCH PURGE REPORT SEARCH UNLINK UNLOCK";
const MAX_TYPOS: usize = 2;
const SHOWN_LENGTH: usize = 40;

pub(crate) fn warning(method: &str) -> Option<String> {
    let method = method.to_ascii_uppercase();
    if STANDARD.into_iter().chain(EXTENSIONS.split(' ')).any(|known| known == method) {
        return None;
    }
    let typos = |known: &&str| strsim::damerau_levenshtein(&method, known);
    let nearest = STANDARD.into_iter().min_by_key(typos).filter(|known| typos(known) <= MAX_TYPOS);
    let hint = nearest.map(|known| format!(" Did you mean {known}?")).unwrap_or_default();
    Some(format!("{} is not a standard HTTP method.{hint}", excerpt(&method, SHOWN_LENGTH)))
}
