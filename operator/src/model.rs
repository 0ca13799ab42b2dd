//! The types that every layer shares: the validated engine [`spec`] and the problems reported as [`conditions`].

pub mod conditions;
pub mod spec;
