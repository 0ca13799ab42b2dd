//! Connection settings.

use std::fmt;

/// How to connect to a Pulsar cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// `pulsar://HOST:PORT`, or `pulsar+ssl://HOST:PORT` for TLS.
    pub service_url: String,
    /// A PEM CA bundle for verifying the brokers, in addition to the public CAs.
    pub ca: Option<String>,
    /// The token to authenticate with.
    pub token: Option<Token>,
}

/// An authentication token. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}
