//! What several commands show: findings, their manual entries, the differences between responses, and HTML. No I/O.

pub(crate) mod body;
pub(crate) mod compare;
pub(crate) mod diagnosis;
pub(crate) mod finding;
pub(crate) mod html;
pub(crate) mod manual;
pub(crate) mod secrets;
