//! Why a command has no key.

use std::fmt;

/// Why a command runs alone in a class with keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NoKey {
    /// The cause.
    pub reason: Reason,
    /// The index in [`Concurrency::rules`](super::Concurrency::rules) of the rule that matched, if one did.
    pub rule: Option<usize>,
}

/// The causes of [`NoKey`]. `Display` explains one in a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reason {
    /// No rule matches, or the matching rule declares no key.
    Rule,
    /// The path matches the rule only in another spelling.
    Prefix,
    /// Servers may split the path into different segments.
    Path,
    /// The request may override its method.
    Method,
    /// The segment, header, member or attribute is absent.
    Missing,
    /// The segment may end in a custom method.
    Segment,
    /// The header may have several values.
    Header,
    /// The application may read another value from the body, or none.
    Json,
    /// The value is empty, too long, or may be a relative path.
    Value,
    /// The value has a character whose other spellings are unknown.
    Characters,
}

impl Reason {
    /// Every reason.
    pub const ALL: &[Self] = &[
        Self::Rule,
        Self::Prefix,
        Self::Path,
        Self::Method,
        Self::Missing,
        Self::Segment,
        Self::Header,
        Self::Json,
        Self::Value,
        Self::Characters,
    ];

    /// The name in metrics and in the manual.
    pub fn label(self) -> &'static str {
        match self {
            Self::Rule => "rule",
            Self::Prefix => "prefix",
            Self::Path => "path",
            Self::Method => "method",
            Self::Missing => "missing",
            Self::Segment => "segment",
            Self::Header => "header",
            Self::Json => "json",
            Self::Value => "value",
            Self::Characters => "characters",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rule => "no rule gives this route a key",
            Self::Prefix => "the path spells the rule's prefix differently, so it may reach another route",
            Self::Path => {
                "servers may split the path differently, because it has //, a dot segment, a control character, \
                 a backslash, a semicolon, or an encoded /, ? or #"
            }
            Self::Method => "a header or a _method field may override the method",
            Self::Missing => "it has no value where the key should be",
            Self::Segment => "the key's segment ends in a colon and letters, which may name an action, as in 7:cancel",
            Self::Header => "the key's header is repeated, has a comma, or is spelled with other punctuation",
            Self::Json => {
                "the body is not one uncompressed JSON object with a JSON Content-Type, or another member or a \
                 query parameter has the key's name"
            }
            Self::Value => "the key's value has no letter or digit, contains two dots in a row, or is too long",
            Self::Characters => {
                "the key's value is not UTF-8, or has a character that applications read in different ways, \
                 such as ½, ™ or a control character"
            }
        })
    }
}
