//! Finds a row in which one table of two volumes differs. It keeps a hash of every row in memory.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use decree_wire::file_state::Part;
use rusqlite::Row;
use rusqlite::types::ValueRef;

use super::sqlite::{self, Database, Table};
use crate::mask;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::volume::folder::Folder;

const MIN_TOKEN_BYTES: usize = 16;
const MAX_SHOWN_BYTES: usize = 80;
const MAX_RAW_BYTES: usize = 64 << 10;
/// The characters of a timestamp.
const TIME: &str = "0123456789-:.+TZ";

/// A row that differs between two volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowDifference {
    /// Its primary key, as in `id = 7`. Empty if the rows cannot be paired by one.
    pub key: String,
    /// The columns that differ, each with its value in both volumes. A volume that lacks the row has none.
    pub columns: Vec<(String, [Option<String>; 2])>,
    /// For each of `columns`, the start of its text or blob in both volumes. It is not masked, so never print it.
    pub raw: Vec<[Vec<u8>; 2]>,
    /// The number of the table's rows in both volumes.
    pub counts: [usize; 2],
}

struct Value {
    shown: String,
    raw: Vec<u8>,
}

/// One volume's table.
struct Side {
    database: Database,
    table: Table,
    /// How often each row's hash occurs.
    counts: HashMap<u128, usize>,
}

/// Compares the table that `part` names in the volumes at `roots`, without what `pointers` leave out. Returns `None` if
/// no row differs, or if the columns do.
///
/// # Errors
/// Fails if either database is missing or cannot be read.
pub fn first_row_difference(
    roots: [&Path; 2],
    part: &Part,
    pointers: &[String],
) -> io::Result<Option<RowDifference>> {
    let Some(table) = part.table.as_deref().filter(|table| *table != sqlite::SCHEMA) else { return Ok(None) };
    let mut names = part.file.split('/').chain([table]);
    let Some(ignored) = names.try_fold(Ignored::new(pointers), |ignored, name| ignored.within(name)) else {
        return Ok(None);
    };
    let path = Path::new(&part.file);
    let scratch = tempfile::tempdir()?;
    let area = StagingArea::new(scratch.path(), None);
    let stagings = [area.create()?, area.create()?];
    let stage = |index: usize| {
        let mut folder = Folder::root(roots[index])?;
        for name in path.parent().into_iter().flatten() {
            folder = folder.subfolder(name)?;
        }
        Database::stage(&folder, path.file_name().unwrap_or_default(), &stagings[index])
    };
    compare([stage(0)?, stage(1)?], table, &ignored).map_err(|error| sqlite::unreadable(path, &error))
}

fn compare(
    [left, right]: [Database; 2],
    name: &str,
    ignored: &Ignored,
) -> rusqlite::Result<Option<RowDifference>> {
    let left = Side::read(left, name, ignored)?;
    let right = Side::read(right, name, ignored)?;
    let columns = &left.table.columns;
    if !columns.iter().map(|column| &column.name).eq(right.table.columns.iter().map(|column| &column.name)) {
        return Ok(None);
    }
    let key = |values: &[Value]| {
        let pairs = columns.iter().zip(values).filter(|(column, _)| column.is_key);
        pairs
            .map(|(column, value)| format!("{} = {}", column.name, value.shown))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let first = left.surplus_row(&right, |_| true)?;
    let wanted = first.as_deref().map(key);
    let paired =
        right.surplus_row(&left, |values| wanted.as_ref().is_none_or(|wanted| key(values) == *wanted))?;
    let key = wanted.or_else(|| paired.as_deref().map(key));
    // The key itself may be what differs, as a generated ID does.
    let (key, second) = match paired {
        Some(values) => (key, Some(values)),
        None => match right.surplus_row(&left, |_| true)? {
            Some(values) => (Some(String::new()), Some(values)),
            None => (key, None),
        },
    };
    let rows = [first, second];
    let differing = columns.iter().enumerate().filter_map(|(index, column)| {
        let values = rows.each_ref().map(|row| Some(row.as_ref()?[index].shown.clone()));
        let raw =
            rows.each_ref().map(|row| row.as_ref().map(|row| row[index].raw.clone()).unwrap_or_default());
        (values[0] != values[1]).then(|| ((column.name.clone(), values), raw))
    });
    let (columns, raw) = differing.unzip();
    let counts = [&left, &right].map(|side| side.counts.values().sum());
    Ok(key.map(|key| RowDifference { key, columns, raw, counts }))
}

impl Side {
    fn read(database: Database, name: &str, ignored: &Ignored) -> rusqlite::Result<Self> {
        let table = database.table(name, ignored)?;
        let mut counts = HashMap::new();
        database.scan(&table, |hash, _| {
            *counts.entry(hash).or_default() += 1;
            Ok(())
        })?;
        Ok(Self { database, table, counts })
    }

    /// The values of the first row that `other` lacks, and that `is_wanted`.
    fn surplus_row(
        &self,
        other: &Self,
        is_wanted: impl Fn(&[Value]) -> bool,
    ) -> rusqlite::Result<Option<Vec<Value>>> {
        let mut found = None;
        self.database.scan(&self.table, |hash, row| {
            if found.is_none() && self.counts.get(&hash) > other.counts.get(&hash) {
                let values = self
                    .table
                    .columns
                    .iter()
                    .enumerate()
                    .map(|(index, column)| read(row, index, &column.name));
                let values = values.collect::<rusqlite::Result<Vec<_>>>()?;
                found = is_wanted(&values).then_some(values);
            }
            Ok(())
        })?;
        Ok(found)
    }
}

fn read(row: &Row<'_>, index: usize, column: &str) -> rusqlite::Result<Value> {
    let bytes = row.get_ref(index)?.as_bytes().unwrap_or_default();
    Ok(Value { shown: show(row, index, column)?, raw: bytes[..bytes.len().min(MAX_RAW_BYTES)].to_vec() })
}

/// Any column can hold a secret, as in a table of settings, so whatever looks like a token is hidden too.
fn show(row: &Row<'_>, index: usize, column: &str) -> rusqlite::Result<String> {
    Ok(match row.get_ref(index)? {
        ValueRef::Null => "NULL".into(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            let is_token = |word: &str| {
                word.len() >= MIN_TOKEN_BYTES && !word.chars().all(|character| TIME.contains(character))
            };
            let is_plain = text.len() <= MAX_SHOWN_BYTES && !text.split_whitespace().any(is_token);
            if is_plain && !mask::is_credential(column) { format!("{text:?}") } else { mask::hide(&text) }
        }
        ValueRef::Blob(bytes) => mask::hide(&hex::encode(bytes)),
    })
}
