//! Reads the schema and the rows of a SQLite database.
//!
//! It opens a copy, because opening the live files would take locks and could change them. The application
//! controls the content, so none of its views, triggers, virtual tables or expressions is evaluated.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use rusqlite::config::DbConfig;
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, MAIN_DB, OpenFlags, OptionalExtension, Row, ffi};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::fts5::{self, Shadow};
pub(super) use super::schema::Table;
use super::schema::{Column, Object, Schema};
use super::stamp::{Stamp, while_unchanged};
use crate::snapshot::ignored::Ignored;
use crate::snapshot::staging::Staging;
use crate::snapshot::volume::folder::Folder;
use crate::util::background;

pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
/// The name under which the schema is reported.
pub(super) const SCHEMA: &str = "sqlite_schema";

/// What SQLite adds to a database's name for the files that hold its data.
pub(super) const SUFFIXES: [&str; 3] = ["", "-wal", "-journal"];
/// A larger value is read in pieces of this size.
const MAX_VALUE_BYTES: usize = 256 << 10;
/// Rows between two checkpoints of a background job.
const CHECKPOINT_ROWS: u64 = 64;
/// Limit on the memory of all connections in this process.
const MAX_HEAP_BYTES: usize = 16 << 20;

/// The statistics of `ANALYZE` depend on the reads that a replica has served.
const OBJECTS: &str = "SELECT type, name, sql, rootpage FROM sqlite_schema \
                       WHERE sql IS NOT NULL AND name NOT LIKE 'sqlite\\_stat%' ESCAPE '\\' ORDER BY name";
/// The columns that are stored, sorted so that their order in the table does not count.
const COLUMNS: &str = "SELECT name, pk, hidden FROM pragma_table_xinfo(?1) ORDER BY name";
const DEFINITION: &str = "SELECT sql FROM sqlite_schema WHERE type = 'table' AND name = ?1";

/// Names of tables with their hashes.
pub(super) type TableHashes = Vec<(String, u128)>;

pub(super) struct Database {
    connection: Connection,
    /// Dropped after the connection.
    _files: Option<StagedFiles>,
}

struct StagedFiles(PathBuf);

impl Drop for StagedFiles {
    fn drop(&mut self) {
        // The staging directory is deleted in any case. This frees the space for the next database.
        for suffix in SUFFIXES {
            let _ = fs::remove_file(with_suffix(self.0.as_os_str(), suffix));
        }
    }
}

pub(super) fn unreadable(path: &Path, error: &rusqlite::Error) -> io::Error {
    io::Error::other(format!("cannot read the SQLite database {}: {error}", path.display()))
}

impl Database {
    /// Copies the database `name` with its log or journal, and opens the copy. That recovers it as a restart would.
    pub(super) fn stage(folder: &Folder, name: &OsStr, staging: &Staging) -> io::Result<Self> {
        let path = folder.path.join(name);
        let stamps = || {
            let stamps = SUFFIXES.iter().map(|suffix| match folder.stat(&with_suffix(name, suffix)) {
                Err(error) if error.kind() == ErrorKind::NotFound && !suffix.is_empty() => Ok(None),
                stat => stat.map(|stat| Some(Stamp::of(&stat)).filter(|stamp| stamp.size > 0)),
            });
            stamps.collect::<io::Result<Vec<_>>>()
        };
        let copy = || {
            let files = StagedFiles(staging.path("database"));
            for (suffix, stamp) in SUFFIXES.iter().zip(stamps()?) {
                let Some(stamp) = stamp else { continue };
                staging.check_space(stamp.size)?;
                let mut to = File::create(with_suffix(files.0.as_os_str(), suffix))?;
                io::copy(&mut folder.open(&with_suffix(name, suffix))?, &mut to)?;
            }
            Ok(files)
        };
        let files = while_unchanged(&path, stamps, copy)?;
        let connection =
            open(&files.0, OpenFlags::SQLITE_OPEN_READ_WRITE).map_err(|error| unreadable(&path, &error))?;
        Ok(Self { connection, _files: Some(files) })
    }

    /// Opens a database under `root`, where no file changes. It writes nothing there, and stages the database only if a
    /// transaction must be rolled back.
    pub(super) fn in_copy(root: &Path, folder: &Folder, name: &OsStr, staging: &Staging) -> io::Result<Self> {
        // SQLite retires a log or a journal by deleting it, truncating it or zeroing its header.
        let is_active = |suffix: &str| match folder.open(&with_suffix(name, suffix)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            file => {
                let mut first = [0];
                io::Result::Ok(file?.read(&mut first)? == 1 && first != [0])
            }
        };
        if is_active("-journal")? {
            return Self::stage(folder, name, staging);
        }
        // `immutable` ignores a log, and anything else would create one. An exclusive lock needs write access.
        let options = if is_active("-wal")? { "vfs=unix-none" } else { "immutable=1" };
        let path = root.join(&folder.path).join(name);
        let escaped: Vec<_> =
            path.as_os_str().as_encoded_bytes().iter().map(|byte| format!("%{byte:02x}")).collect();
        let uri = format!("file:{}?{options}", escaped.concat());
        match open(Path::new(&uri), OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI) {
            Ok(connection) => Ok(Self { connection, _files: None }),
            // The path may be too long for SQLite.
            Err(_) => Self::stage(folder, name, staging),
        }
    }

    /// Reads what is to be hashed, but no rows.
    pub(super) fn schema(&self, ignored: &Ignored, omits_indexes: bool) -> rusqlite::Result<Schema> {
        let version: u32 = self
            .connection
            .query_row("PRAGMA user_version", [], |row| Ok(row.get::<_, i32>(0)?.cast_unsigned()))?;
        let mut schema = Schema { hash: version.into(), ..Schema::default() };
        let mut statement = self.connection.prepare(OBJECTS)?;
        let mut objects = statement.query([])?;
        while let Some(object) = objects.next()? {
            let name: String = object.get(1)?;
            let Some(ignored) = ignored.within(&name) else { continue };
            let sql = object.get_ref(2)?.as_bytes()?;
            let definition = definition_hash(sql);
            schema.hash = schema.hash.wrapping_add(definition);
            if omits_indexes && fts5::Definition::parse(sql).is_some_and(|table| table.is_contentless()) {
                schema.contentless.push(name.clone());
            }
            // A virtual table has no page. Its data is in ordinary tables.
            let has_rows =
                object.get_ref(0)?.as_str()? == "table" && object.get::<_, Option<i64>>(3)? > Some(0);
            let table = if !has_rows || omits_indexes && self.shadow(&name)? == Some(Shadow::Index) {
                None
            } else if omits_indexes {
                Some(self.table(&name, &ignored)?)
            } else {
                Some(self.stored_table(&name, &ignored)?)
            };
            schema.objects.push(Object { name, definition, table });
        }
        if ignored.within(SCHEMA).is_none() {
            schema.hash = 0;
        }
        Ok(schema)
    }

    /// The hash of each table in `schema` that has rows, and that of the schema unless it is empty.
    pub(super) fn hashes(&self, schema: &Schema) -> rusqlite::Result<TableHashes> {
        let mut hashes = Vec::new();
        for table in schema.objects.iter().filter_map(|object| object.table.as_ref()) {
            hashes.push((table.name.clone(), self.table_hash(table.clone())?));
        }
        hashes.push((SCHEMA.to_owned(), schema.hash));
        hashes.retain(|(_, hash)| *hash != 0);
        Ok(hashes)
    }

    /// The table's role, if it belongs to an FTS5 table.
    fn shadow(&self, name: &str) -> rusqlite::Result<Option<Shadow>> {
        let Some((owner, shadow)) = fts5::owner(name) else { return Ok(None) };
        let parsed = self
            .connection
            .query_row(DEFINITION, [owner], |row| Ok(fts5::Definition::parse(row.get_ref(0)?.as_bytes()?)));
        let is_shadow = parsed.optional()?.flatten().is_some_and(|definition| definition.creates(name));
        Ok(is_shadow.then_some(shadow))
    }

    /// Few tables have a large value, and testing each value's length is slow. So the first scan assumes that there is none.
    pub(super) fn table_hash(&self, mut table: Table) -> rusqlite::Result<u128> {
        if let Some(row_id) = table.row_id.take() {
            let limit = self.connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES as i32)?;
            let sum = self.sum_of_rows(&table);
            self.connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, limit)?;
            match sum {
                Err(error) if error.sqlite_error_code() == Some(ErrorCode::TooBig) => {
                    table.row_id = Some(row_id)
                }
                sum => return sum,
            }
        }
        self.sum_of_rows(&table)
    }

    fn sum_of_rows(&self, table: &Table) -> rusqlite::Result<u128> {
        let mut sum = 0_u128;
        let mut rows = 0_u64;
        self.scan(table, |hash, _| {
            sum = sum.wrapping_add(hash);
            rows += 1;
            if rows.is_multiple_of(CHECKPOINT_ROWS) { checkpoint() } else { Ok(()) }
        })?;
        Ok(sum)
    }

    /// The columns that the newest rules compare. `ignored` is what the pointers leave out within this table.
    pub(super) fn table(&self, name: &str, ignored: &Ignored) -> rusqlite::Result<Table> {
        let mut table = self.stored_table(name, ignored)?;
        if self.shadow(name)? == Some(Shadow::Documents) {
            table.columns.retain(|column| !fts5::NUMBERING.contains(&column.name.as_str()));
        }
        Ok(table)
    }

    fn stored_table(&self, name: &str, ignored: &Ignored) -> rusqlite::Result<Table> {
        const VIRTUAL: i64 = 2;
        let mut statement = self.connection.prepare(COLUMNS)?;
        let all = statement.query_map([name], |row| {
            Ok((Column { name: row.get(0)?, is_key: row.get::<_, i64>(1)? > 0 }, row.get::<_, i64>(2)?))
        })?;
        let all = all.collect::<rusqlite::Result<Vec<_>>>()?;
        let is_free = |alias: &&str| all.iter().all(|(column, _)| !column.name.eq_ignore_ascii_case(alias));
        let alias = ["_rowid_", "rowid", "oid"].into_iter().find(is_free);
        let exists =
            |alias: &&str| self.connection.prepare(&format!("SELECT {alias} FROM {}", quote(name))).is_ok();
        // SQLite cannot open a value of a table with generated columns.
        let row_id = if all.iter().all(|(_, hidden)| *hidden == 0) { alias.filter(exists) } else { None };
        let stored = all.into_iter().filter(|(_, hidden)| *hidden != VIRTUAL).map(|(column, _)| column);
        let columns = stored.filter(|column| ignored.within(&column.name).is_some()).collect();
        Ok(Table { name: name.to_owned(), columns, row_id })
    }

    /// Calls `visit` with the hash of each row, and its values in the order of the table's columns. A large value is
    /// replaced with zeros there. A row's ID counts only if it is a column, because `VACUUM` can change it otherwise.
    pub(super) fn scan(
        &self,
        table: &Table,
        mut visit: impl FnMut(u128, &Row<'_>) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        let select = |column: &Column| {
            let name = quote(&column.name);
            match table.row_id {
                Some(_) => format!(
                    "iif(octet_length({name}) > {MAX_VALUE_BYTES}, zeroblob({MAX_VALUE_BYTES} + 1), {name}),"
                ),
                None => format!("{name},"),
            }
        };
        let columns: String = table.columns.iter().map(select).collect();
        let row_id = table.row_id.unwrap_or("0");
        let mut statement = self
            .connection
            .prepare(&format!("SELECT {columns} {row_id} FROM {} NOT INDEXED", quote(&table.name)))?;
        let mut rows = statement.query([])?;
        let mut encoded = Vec::new();
        while let Some(row) = rows.next()? {
            encoded.clear();
            for (index, column) in table.columns.iter().enumerate() {
                let (kind, value) = match row.get_ref(index)? {
                    ValueRef::Null => (0, 0),
                    ValueRef::Integer(number) => (1, number.cast_unsigned().into()),
                    ValueRef::Real(number) => (2, number.to_bits().into()),
                    ValueRef::Blob(bytes) if bytes.len() > MAX_VALUE_BYTES && table.row_id.is_some() => {
                        (3, self.large_value_hash(table, column, row.get(table.columns.len())?)?)
                    }
                    ValueRef::Blob(bytes) => (3, xxh3_128(bytes)),
                    ValueRef::Text(bytes) => (4, xxh3_128(bytes)),
                };
                encoded.push(kind);
                encoded.extend_from_slice(&u128::to_le_bytes(value));
            }
            visit(xxh3_128(&encoded), row)?;
        }
        Ok(())
    }

    fn large_value_hash(&self, table: &Table, column: &Column, row_id: i64) -> rusqlite::Result<u128> {
        let value =
            self.connection.blob_open(MAIN_DB, table.name.as_str(), column.name.as_str(), row_id, true)?;
        let mut hash = Xxh3::new();
        let mut buffer = vec![0; MAX_VALUE_BYTES];
        for offset in (0..value.len()).step_by(MAX_VALUE_BYTES) {
            checkpoint()?;
            let read = value.read_at(&mut buffer, offset)?;
            hash.update(&buffer[..read]);
        }
        Ok(hash.digest128())
    }
}

fn checkpoint() -> rusqlite::Result<()> {
    background::checkpoint()
        .map_err(|_| rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_INTERRUPT), None))
}

fn open(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    for (option, is_on) in [
        (DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true),
        (DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true),
        (DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false),
        (DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW, false),
        (DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false),
    ] {
        connection.set_db_config(option, is_on)?;
    }
    // A scan compares nothing, but SQLite needs the collations of a table without row IDs.
    connection.collation_needed(|connection, name| connection.create_collation(name, str::cmp))?;
    connection.execute_batch(&format!(
        "PRAGMA hard_heap_limit = {MAX_HEAP_BYTES}; PRAGMA locking_mode = EXCLUSIVE; PRAGMA cell_size_check = ON; \
         PRAGMA synchronous = OFF; PRAGMA cache_size = 64;"
    ))?;
    Ok(connection)
}

/// Hashes the words of a definition in any order. Object mappers list constraints in an order that varies by process.
fn definition_hash(sql: &[u8]) -> u128 {
    let words = sql.split(|byte| byte.is_ascii_whitespace() || b"(),".contains(byte));
    let sum = words.filter(|word| !word.is_empty()).map(xxh3_128).fold(0, u128::wrapping_add);
    xxh3_128(&sum.to_le_bytes())
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn with_suffix(name: &OsStr, suffix: &str) -> OsString {
    let mut name = name.to_owned();
    name.push(suffix);
    name
}
