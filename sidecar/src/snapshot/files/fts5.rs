//! Recognizes the tables in which SQLite's FTS5 keeps its data. No I/O.
//!
//! Its index and its row IDs depend on the order of the inserts, which differs between the replicas of a class with keys.

/// The role of a table that belongs to an FTS5 table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shadow {
    Index,
    /// It has a row for each document, with its text or its number of tokens.
    Documents,
}

/// The columns of [`Shadow::Documents`] that number the rows. A user's columns are named `c0`, `c1` and so on.
pub(super) const NUMBERING: [&str; 2] = ["id", "origin"];

/// The FTS5 table that would own a table with this name, and the role that it would have.
pub(super) fn owner(name: &str) -> Option<(&str, Shadow)> {
    match name.rsplit_once('_')? {
        (owner, "data" | "idx") => Some((owner, Shadow::Index)),
        (owner, "content" | "docsize") => Some((owner, Shadow::Documents)),
        _ => None,
    }
}

/// The arguments in the definition of an FTS5 table, in lowercase and without spaces and quotes.
#[derive(Debug)]
pub(super) struct Definition(Vec<String>);

impl Definition {
    /// Returns `None` for any other object.
    pub(super) fn parse(sql: &[u8]) -> Option<Self> {
        let rest = sql.strip_prefix(b"CREATE VIRTUAL TABLE")?;
        let mut text = String::from_utf8_lossy(rest).to_ascii_lowercase();
        text.retain(|character| !character.is_whitespace() && !"'\"`[]".contains(character));
        let (_, arguments) = text.split_once("usingfts5(")?;
        Some(Self(arguments.split([',', ')']).map(str::to_owned).collect()))
    }

    pub(super) fn is_contentless(&self) -> bool {
        self.0.iter().any(|argument| argument == "content=")
    }

    /// Whether FTS5 has created the table with this name, for which it is the [`owner`]. Otherwise that is a user's.
    pub(super) fn creates(&self, name: &str) -> bool {
        let replaces = |argument: &String| {
            name.ends_with("_content") && argument.starts_with("content=")
                || name.ends_with("_docsize") && argument == "columnsize=0"
        };
        !self.0.iter().any(replaces)
    }
}
