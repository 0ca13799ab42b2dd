//! Compares responses, for `decree dev`, `decree replay` and the web page. No I/O.

pub(crate) mod difference;
pub(crate) mod json;
pub(crate) mod response;
