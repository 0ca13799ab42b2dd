//! What several commands show: findings, the differences between responses, and HTML. No I/O.

pub(crate) mod body;
pub(crate) mod compare;
pub(crate) mod finding;
pub(crate) mod html;
