//! TLS without certificate verification.

pub(crate) use decree_tls::unverified;
