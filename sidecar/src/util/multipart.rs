//! Finds the boundaries in a multipart body. Recorded calls are identified by the result, so it must not change.

use memchr::memmem;
use mime::{BOUNDARY, Mime};

/// What the line before each part starts with.
pub(crate) fn delimiter(media: &Mime) -> Option<String> {
    Some(format!("--{}", media.get_param(BOUNDARY)?))
}

/// The offsets at which a line of `body` starts with `delimiter`.
pub(crate) fn offsets<'a>(body: &'a [u8], delimiter: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    memmem::find_iter(body, delimiter).filter(move |at| *at == 0 || body[*at - 1] == b'\n')
}
