//! What a hash covers of one SQLite database. No I/O.

/// The definitions in a database, without the ignored ones.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Schema {
    /// Sorted by name.
    pub(super) objects: Vec<Object>,
    /// Covers the definitions and `user_version`. It is 0 if there are none, or if they are ignored.
    pub(super) hash: u128,
    /// The FTS5 tables whose text is only in their index, which is left out.
    pub(super) contentless: Vec<String>,
}

/// A table, an index, a view or a trigger.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) name: String,
    pub(super) definition: u128,
    /// Set if it has rows that are compared.
    pub(super) table: Option<Table>,
}

/// The compared columns of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) name: String,
    pub(super) columns: Vec<Column>,
    /// The name by which to select the row ID, if large values can be read in pieces.
    pub(super) row_id: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) is_key: bool,
}

impl Schema {
    /// Whether it has every object of `earlier`, either unchanged or with further columns.
    pub(super) fn extends(&self, earlier: &Self) -> bool {
        earlier.objects.iter().all(|old| {
            // A trigger can have the name of a table.
            let first = self.objects.partition_point(|new| new.name < old.name);
            self.objects[first..].iter().take_while(|new| new.name == old.name).any(|new| new.extends(old))
        })
    }
}

impl Object {
    fn extends(&self, earlier: &Self) -> bool {
        let is_unchanged = self.definition == earlier.definition;
        let Some((new, old)) = self.table.as_ref().zip(earlier.table.as_ref()) else { return is_unchanged };
        let keeps_columns = old.columns.iter().all(|column| new.columns.contains(column));
        keeps_columns && (is_unchanged || new.columns.len() > old.columns.len())
    }
}
