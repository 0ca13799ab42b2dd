//! Tests on real databases and directories.

use std::fs;

use decree_wire::PROTOCOL_LEVEL;
use rusqlite::Connection;
use tempfile::TempDir;

use super::rows::first_row_difference;
use super::*;
use crate::snapshot::volume::content::fingerprints;

const USERS: &str = "CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT, seen INTEGER);";

struct Volume(TempDir);

impl Volume {
    fn with_sql(sql: &str) -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        volume.connect().execute_batch(sql).unwrap();
        volume
    }

    fn with_files(files: &[(&str, &[u8])]) -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        for (name, content) in files {
            let path = volume.0.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        volume
    }

    fn connect(&self) -> Connection {
        let connection = Connection::open(self.0.path().join("app.db")).unwrap();
        connection.execute_batch("PRAGMA synchronous = OFF").unwrap();
        connection.create_collation("backward", |a, b| b.cmp(a)).unwrap();
        connection
    }

    fn state(&self, pointers: &[&str]) -> io::Result<FileState> {
        self.state_at(PROTOCOL_LEVEL, pointers)
    }

    fn state_at(&self, level: u32, pointers: &[&str]) -> io::Result<FileState> {
        let scratch = tempfile::tempdir().unwrap();
        let staging = StagingArea::new(scratch.path(), None).create().unwrap();
        let pointers: Vec<String> = pointers.iter().map(|pointer| (*pointer).into()).collect();
        hash(self.0.path(), &Scope::new(&pointers, &[], level), &staging)
    }

    fn fingerprints(&self) -> Fingerprints {
        fingerprints(self.0.path(), &Ignored::default()).unwrap()
    }

    /// Hashes the volume as a copy with these fingerprints. Nothing can be staged unless it `has_room`.
    fn hash_as_copy(&self, memo: &mut Memo, files: &Fingerprints, has_room: bool) -> FileState {
        let scratch = tempfile::tempdir().unwrap();
        let staging = StagingArea::new(scratch.path(), (!has_room).then_some(0)).create().unwrap();
        memo.hash_copy(self.0.path(), files, &Scope::default(), &staging).unwrap()
    }

    fn copy(&self) -> Self {
        let copy = Self(TempDir::with_prefix("a?b#c%41 ").unwrap());
        for file in fs::read_dir(self.0.path()).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.0.path().join(file.file_name())).unwrap();
        }
        copy
    }
}

/// The pointers of the parts that differ.
fn differences(left: &Volume, right: &Volume, pointers: &[&str]) -> Vec<String> {
    let [left, right] = [left, right].map(|volume| volume.state(pointers).unwrap().hash);
    let parts = file_state::differing_parts(&[&left, &right]);
    assert_eq!(parts.is_empty(), file_state::total(&left) == file_state::total(&right));
    parts.iter().map(|part| part.pointer(None)).collect()
}

#[test]
fn databases_with_equal_rows_are_equal_whatever_their_layout() {
    let left = Volume::with_sql(
        "CREATE TABLE t (a, b, UNIQUE (a), CHECK (b > 0)); INSERT INTO t VALUES (1, 2), (3, 4); ANALYZE;",
    );
    let right = Volume::with_sql(
        "PRAGMA page_size = 512; CREATE TABLE t (b, a, CHECK (b > 0), UNIQUE (a)); CREATE TABLE gone (x);
         INSERT INTO t VALUES (9, 9), (4, 3), (2, 1); DELETE FROM t WHERE a = 9; DROP TABLE gone;",
    );
    assert_eq!(differences(&left, &right, &[]), [""; 0]);
}

#[test]
fn the_hash_of_a_volume_is_stable() {
    let volume =
        Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 1.5), (2, x'00', NULL);"));
    fs::write(volume.0.path().join("notes"), "text").unwrap();
    assert_eq!(file_state::total(&volume.state(&[]).unwrap().hash), "3956c89106edfdf6082df0913a7ce757");
}

#[test]
fn every_kind_of_change_to_a_database_is_named() {
    let base = format!(
        "{USERS} INSERT INTO users VALUES (1, 'a', 1);
         CREATE TABLE \"odd \"\"name\" (rowid, v); INSERT INTO \"odd \"\"name\" VALUES (1, 1), (1, 1);
         CREATE TABLE keyed (k TEXT COLLATE backward PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO keyed VALUES ('a', 1);
         CREATE TABLE derived (v, w AS (v * 2)); INSERT INTO derived VALUES (1);
         CREATE VIRTUAL TABLE words USING fts5(body); CREATE VIEW endless AS
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n;"
    );
    let original = Volume::with_sql(&base);
    for (change, part) in [
        ("UPDATE users SET name = 'b'", "users"),
        ("UPDATE users SET name = x'61'", "users"),
        ("UPDATE users SET seen = NULL", "users"),
        ("DELETE FROM users", "users"),
        ("DELETE FROM \"odd \"\"name\"", "odd \"name"),
        ("UPDATE keyed SET v = 2", "keyed"),
        ("UPDATE derived SET v = 2", "derived"),
        ("INSERT INTO words VALUES ('x')", "words_content"),
        ("CREATE INDEX by_name ON users (name)", "sqlite_schema"),
        ("PRAGMA user_version = 3", "sqlite_schema"),
    ] {
        let found = differences(&original, &Volume::with_sql(&format!("{base} {change}")), &[]);
        assert!(found.contains(&format!("/app.db/{part}")), "{change}: {found:?}");
    }
}

#[test]
fn a_live_database_counts_with_its_log_and_without_open_transactions_and_is_not_touched() {
    let expected = Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 1);"));
    for mode in ["WAL", "DELETE"] {
        let live = Volume::with_files(&[]);
        let connection = live.connect();
        connection
            .execute_batch(&format!(
                "PRAGMA journal_mode = {mode}; {USERS} INSERT INTO users VALUES (1, 'a', 1); PRAGMA cache_size = 1;
                 BEGIN; UPDATE users SET name = hex(zeroblob(200000));"
            ))
            .unwrap();
        let before = stamp::fingerprint(live.0.path(), &Ignored::default(), &Ignored::default()).unwrap();
        assert_eq!(differences(&expected, &live, &[]), [""; 0], "{mode}");
        assert_eq!(
            stamp::fingerprint(live.0.path(), &Ignored::default(), &Ignored::default()).unwrap(),
            before
        );
        connection.execute_batch("COMMIT").unwrap();
        assert_ne!(
            stamp::fingerprint(live.0.path(), &Ignored::default(), &Ignored::default()).unwrap(),
            before
        );
        assert_eq!(differences(&expected, &live, &[]), ["/app.db/users"], "{mode}");
    }
}

#[test]
fn a_value_larger_than_the_memory_limit_is_compared_to_its_end() {
    let with_last_byte = |byte: u8| {
        let volume =
            Volume::with_sql("CREATE TABLE files (content); INSERT INTO files VALUES (zeroblob(20000000));");
        let connection = volume.connect();
        let mut value = connection.blob_open(rusqlite::MAIN_DB, "files", "content", 1, false).unwrap();
        value.write_at(&[byte], 19_999_999).unwrap();
        volume
    };
    assert_eq!(differences(&with_last_byte(1), &with_last_byte(2), &[]), ["/app.db/files"]);
}

#[test]
fn pointers_leave_out_files_tables_and_columns() {
    let left = Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 1);"));
    let right = Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 2);"));
    fs::write(right.0.path().join("access.log"), "GET /").unwrap();
    assert_eq!(differences(&left, &right, &["/app.db/users/name"]), ["/access.log", "/app.db/users"]);
    for pointer in ["/app.db", "/app.db/users", "/app.db/users/seen", "/*/*/seen"] {
        assert_eq!(differences(&left, &right, &[pointer, "/*.log"]), [""; 0], "{pointer}");
    }
}

#[test]
fn other_files_count_by_name_and_content() {
    let left = Volume::with_files(&[("a/data", b"1"), ("same", b"1"), ("empty", b""), ("app.pid", b"7")]);
    let right = Volume::with_files(&[("a/data", b"2"), ("same", b"1"), ("new", b"1"), (".decree", b"pod")]);
    std::os::unix::fs::symlink("/etc/passwd", left.0.path().join("link")).unwrap();
    assert_eq!(differences(&left, &right, &[]), ["/a/data", "/link", "/new"]);
}

#[test]
fn a_directory_with_many_files_is_one_part() {
    let names: Vec<String> = (0..1000).map(|index| format!("uploads/{index}")).collect();
    let files: Vec<(&str, &[u8])> = names.iter().map(|name| (name.as_str(), &b"x"[..])).collect();
    assert_eq!(differences(&Volume::with_files(&files), &Volume::with_files(&files[1..]), &[]), ["/uploads"]);
}

#[test]
fn other_stores_are_listed_and_not_compared() {
    let with_noise = |noise: u8| {
        let lmdb = [&[noise; 16][..], &0xBEEF_C0DE_u32.to_ne_bytes()].concat();
        let h2 = [&b"H:2,block:"[..], &[noise]].concat();
        Volume::with_files(&[
            ("badger/KEYREGISTRY", &[noise]),
            ("badger/MANIFEST", &[noise]),
            ("lmdb/data.mdb", &lmdb),
            ("lmdb/lock.mdb", &[noise]),
            ("shop.mv.db", &h2),
        ])
    };
    assert_eq!(differences(&with_noise(1), &with_noise(2), &[]), [""; 0]);
    assert_eq!(
        with_noise(1).state(&["/lmdb"]).unwrap().uncompared,
        ["badger/ (Badger)", "shop.mv.db (H2)"],
        "a store that the user has left out is not listed"
    );
}

#[test]
fn a_damaged_database_is_an_error_with_its_name() {
    let volume = Volume::with_files(&[("data/app.db", &[sqlite::MAGIC, &[7; 4096]].concat())]);
    let error = volume.state(&[]).unwrap_err().to_string();
    assert!(error.starts_with("cannot read the SQLite database data/app.db"), "{error}");
}

#[test]
fn a_differing_row_is_shown_with_its_key_and_columns() {
    let with_rows =
        |rows: &str| Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 1) {rows};"));
    let compare = |left: &str, right: &str| {
        let [left, right] = [left, right].map(with_rows);
        let part = Part::new("app.db".into(), Some("users".into()));
        let found =
            first_row_difference([left.0.path(), right.0.path()], &part, &["/app.db/users/seen".into()]);
        found.unwrap().map(|found| format!("{}: {:?}", found.key, found.columns))
    };
    assert_eq!(compare(", (2, 'b', 1)", ", (2, 'b', 2)"), None);
    let shown =
        compare(", (2, '2027-01-01T12:15:25.431Z', 1)", ", (2, 'key 71badfa8c8717ae40a3c', 1)").unwrap();
    assert!(shown.contains("2027-01-01T12:15:25.431Z") && !shown.contains("71badfa8"), "{shown}");
    assert_eq!(
        compare(", (2, 7, 1)", ", (2, NULL, 2)").unwrap(),
        r#"id = 2: [("name", [Some("\"7\""), Some("NULL")])]"#
    );
    assert_eq!(
        compare("", ", (2, NULL, 2)").unwrap(),
        r#"id = 2: [("id", [None, Some("2")]), ("name", [None, Some("NULL")])]"#
    );
    assert_eq!(compare(", (2, 'b', 1)", ", (3, 'b', 1)").unwrap(), r#": [("id", [Some("2"), Some("3")])]"#);
}

#[test]
fn a_copy_has_the_hash_of_its_volume_and_is_neither_changed_nor_staged() {
    const UNCOMMITTED: &str = "PRAGMA cache_size = 1; BEGIN; UPDATE users SET name = hex(zeroblob(200000));";
    for (mode, last, needs_rollback) in [
        ("WAL", "", false),
        ("WAL", UNCOMMITTED, false),
        ("WAL", "PRAGMA wal_checkpoint(TRUNCATE);", false),
        ("PERSIST", "", false),
        ("DELETE", "", false),
        ("DELETE", UNCOMMITTED, true),
    ] {
        let live = Volume::with_files(&[("notes", b"text")]);
        let connection = live.connect();
        let sql =
            format!("PRAGMA journal_mode = {mode}; {USERS} INSERT INTO users VALUES (1, 'a', 1); {last}");
        connection.execute_batch(&sql).unwrap();
        let open = live.copy();
        drop(connection);
        for copy in [open, live.copy()] {
            let files = copy.fingerprints();
            let found = copy.hash_as_copy(&mut Memo::default(), &files, needs_rollback);
            assert_eq!(found, live.state(&[]).unwrap(), "{sql}");
            assert_eq!(copy.fingerprints(), files, "{sql}");
        }
    }
}

#[test]
fn the_rows_of_a_database_are_read_again_only_if_its_fingerprint_has_changed() {
    let volume = Volume::with_sql(USERS);
    let mut memo = Memo::default();
    let original = volume.fingerprints();
    volume.hash_as_copy(&mut memo, &original, false);
    fs::write(volume.0.path().join("notes"), "text").unwrap();
    let with_notes = volume.fingerprints();
    let without_row = volume.state(&[]).unwrap();
    volume.connect().execute_batch("INSERT INTO users VALUES (1, 'a', 1)").unwrap();
    assert_eq!(volume.hash_as_copy(&mut memo, &with_notes, false), without_row);
    assert_eq!(volume.hash_as_copy(&mut memo, &volume.fingerprints(), false), volume.state(&[]).unwrap());
}

#[test]
fn a_restored_volume_is_recognized_until_the_application_writes_to_it() {
    let volume = Volume::with_sql(&format!("PRAGMA journal_mode = WAL; {USERS}"));
    let root = volume.0.path();
    fs::write(root.join("dump.rdb"), "REDIS0011").unwrap();
    let scope = Scope::new(&["/*-wal".into()], &[], PROTOCOL_LEVEL);
    let expected = volume.state(&[]).unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let staging = StagingArea::new(scratch.path(), None).create().unwrap();
    let files = || fingerprints(root, &scope.excluded).unwrap();
    let memo = Memo::of_restored(root, &files(), &scope, &staging, expected.hash.clone()).unwrap();
    let connection = volume.connect();
    connection.execute_batch("SELECT * FROM users").unwrap();
    assert_eq!(memo.recall(root, &files(), &scope), Some(expected));
    connection.execute_batch("INSERT INTO users VALUES (1, 'a', 1)").unwrap();
    assert_eq!(memo.recall(root, &files(), &scope), None);
}

#[test]
fn an_excluded_file_counts_as_absent() {
    let volume =
        Volume::with_files(&[("notes", b"text"), ("PG_VERSION", b"1"), ("x", b"1"), ("x-wal", b"1")]);
    let scratch = tempfile::tempdir().unwrap();
    let staging = StagingArea::new(scratch.path(), None).create().unwrap();
    let scope = Scope::new(&[], &["/PG_*".into(), "/x".into()], PROTOCOL_LEVEL);
    let restored = Volume::with_files(&[("notes", b"text")]);
    assert_eq!(hash(volume.0.path(), &scope, &staging).unwrap(), restored.state(&[]).unwrap());
}

#[test]
fn the_quick_scan_gives_the_hash_of_the_one_that_reads_large_values_in_pieces() {
    for encoding in ["UTF-8", "UTF-16le"] {
        for length in [1, 131_072, 131_073, 262_143, 262_144, 262_145] {
            for value in [format!("printf('%.*c', {length}, 'x')"), format!("zeroblob({length})")] {
                let volume = Volume::with_sql(&format!(
                    "PRAGMA encoding = '{encoding}'; CREATE TABLE t (v, r REAL); INSERT INTO t VALUES ({value}, 2);
                     ALTER TABLE t ADD COLUMN added REAL DEFAULT 3;"
                ));
                let staging = StagingArea::new(volume.0.path(), None).create().unwrap();
                let folder = Folder::root(volume.0.path()).unwrap();
                let database = Database::stage(&folder, OsStr::new("app.db"), &staging).unwrap();
                let mut expected = 0;
                let keep = |hash, _: &rusqlite::Row<'_>| {
                    expected = hash;
                    Ok(())
                };
                database.scan(&database.table("t", &Ignored::default()).unwrap(), keep).unwrap();
                let schema = database.schema(&Ignored::default(), true).unwrap();
                assert_eq!(database.hashes(&schema).unwrap()[0].1, expected, "{encoding} {value}");
            }
        }
    }
}

#[test]
fn an_exclusion_takes_no_table_no_log_of_a_kept_store_and_no_similar_directory() {
    let files: [(&str, &[u8]); 5] =
        [("MANIFEST-1", b"1"), ("000003.log", b"1"), ("app.log", b"1"), ("x", b"1"), ("x-journal/a", b"1")];
    let volume = Volume::with_files(&files);
    let scope = Scope::new(&[], &["/*.log".into(), "/x".into(), "/*/users".into()], PROTOCOL_LEVEL);
    let retained = Folder::root(volume.0.path()).unwrap().retained(&scope.excluded).unwrap();
    let names: Vec<_> = retained.into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["000003.log", "MANIFEST-1", "x-journal"]);

    let database = Volume::with_sql(&format!("{USERS} INSERT INTO users VALUES (1, 'a', 1);"));
    let staging = StagingArea::new(volume.0.path(), None).create().unwrap();
    assert_eq!(hash(database.0.path(), &scope, &staging).unwrap(), database.state(&[]).unwrap());
}

/// Whether `change` only adds to a volume with a database and some files.
fn only_adds(change: impl Fn(&Volume)) -> bool {
    only_adds_to("", change)
}

/// Like [`only_adds`], with further `tables` in the database.
fn only_adds_to(tables: &str, change: impl Fn(&Volume)) -> bool {
    let volume = Volume::with_files(&[("notes", b"text"), ("empty", b"")]);
    let sql = "INSERT INTO users VALUES (1, 'a', 1), (2, 'b', 1); CREATE TABLE unused (v);
               CREATE INDEX by_name ON users (name);";
    volume.connect().execute_batch(&format!("{USERS} {sql} {tables}")).unwrap();
    let root = volume.0.path();
    let scope = Scope::new(&[], &[], PROTOCOL_LEVEL);
    let scratch = tempfile::tempdir().unwrap();
    let staging = &StagingArea::new(scratch.path(), None).create().unwrap();
    let earlier = volume.state(&[]).unwrap();
    assert_eq!(
        Memo::of_restored(root, &Fingerprints::new(), &scope, staging, earlier.hash.clone())
            .unwrap()
            .outline(),
        earlier.outline
    );
    change(&volume);
    assert_ne!(volume.state(&[]).unwrap().hash, earlier.hash);
    let [live, copied] =
        [true, false].map(|is_live| Files { root, staging, is_live }.only_add_to(&earlier, &scope).unwrap());
    assert_eq!(live, copied);
    live
}

#[test]
fn a_migration_only_adds_if_it_keeps_every_row_column_and_definition() {
    for (sql, expected) in [
        ("CREATE INDEX by_seen ON users (seen); PRAGMA user_version = 2", true),
        ("CREATE TABLE roles (name); INSERT INTO roles VALUES ('admin')", true),
        ("ALTER TABLE users ADD COLUMN age DEFAULT 3", true),
        ("CREATE TRIGGER users AFTER INSERT ON users BEGIN SELECT 1; END", true),
        ("CREATE INDEX by_seen ON users (seen); DELETE FROM users WHERE id = 2", false),
        ("ALTER TABLE users ADD COLUMN age; UPDATE users SET seen = 2", false),
        ("ALTER TABLE users RENAME COLUMN seen TO visited; ALTER TABLE users ADD COLUMN age", false),
        ("DELETE FROM users", false),
        ("INSERT INTO unused VALUES (1)", false),
        ("DROP TABLE unused", false),
        ("DROP INDEX by_name", false),
    ] {
        assert_eq!(only_adds(|volume| volume.connect().execute_batch(sql).unwrap()), expected, "{sql}");
    }
}

#[test]
fn the_records_of_a_migration_tool_change_the_hash_but_alter_no_data() {
    let alembic = "CREATE TABLE alembic_version (version_num); INSERT INTO alembic_version VALUES ('one');";
    let sequelize = "CREATE TABLE SequelizeMeta (name);";
    let django = "CREATE TABLE django_migrations (id INTEGER PRIMARY KEY AUTOINCREMENT, name);
                  CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT);
                  INSERT INTO django_migrations (name) VALUES ('one');";
    let typeorm = "CREATE TABLE migrations (id INTEGER PRIMARY KEY AUTOINCREMENT, timestamp, name);";
    let birds = "CREATE TABLE migrations (id INTEGER PRIMARY KEY, name, species);";
    for (tables, sql, expected) in [
        (
            alembic,
            "CREATE INDEX by_seen ON users (seen); UPDATE alembic_version SET version_num = 'two'",
            true,
        ),
        (alembic, "DELETE FROM users WHERE id = 2; UPDATE alembic_version SET version_num = 'two'", false),
        (alembic, "DROP INDEX by_name; UPDATE alembic_version SET version_num = 'two'", false),
        (alembic, "DROP TABLE alembic_version", false),
        ("", alembic, true),
        (sequelize, "INSERT INTO SequelizeMeta VALUES ('one')", true),
        (django, "INSERT INTO django_migrations (name) VALUES ('two')", true),
        (django, "INSERT INTO orders DEFAULT VALUES; DELETE FROM orders", false),
        (typeorm, "INSERT INTO migrations (name) VALUES ('one')", true),
        (birds, "INSERT INTO migrations (name) VALUES ('one')", false),
    ] {
        let found = only_adds_to(tables, |volume| volume.connect().execute_batch(sql).unwrap());
        assert_eq!(found, expected, "{sql}");
    }
}

#[test]
fn a_new_file_only_adds_but_a_changed_or_moved_one_does_not() {
    for (name, expected) in [("new", true), ("notes", false), ("empty", false)] {
        assert_eq!(
            only_adds(|volume| fs::write(volume.0.path().join(name), "x").unwrap()),
            expected,
            "{name}"
        );
    }
    for name in ["notes", "app.db"] {
        assert!(!only_adds(
            |volume| fs::rename(volume.0.path().join(name), volume.0.path().join("old")).unwrap()
        ));
    }
}

fn are_equal_at_level_20(left: &Volume, right: &Volume) -> bool {
    left.state_at(20, &[]).unwrap().hash == right.state_at(20, &[]).unwrap().hash
}

#[test]
fn fts5_counts_by_its_content_in_any_order_from_level_21() {
    let with_texts = |texts: [&str; 2]| {
        let inserts = texts.map(|text| format!("INSERT INTO words VALUES ('{text}');")).concat();
        Volume::with_sql(&format!("create virtual table words using FTS5 (body); {inserts}"))
    };
    let left = with_texts(["green tea", "coffee"]);
    let right = with_texts(["coffee", "green tea"]);
    assert_eq!(differences(&left, &right, &[]), [""; 0]);
    assert!(!are_equal_at_level_20(&left, &right));
    assert_eq!(differences(&left, &with_texts(["black tea", "coffee"]), &[]), ["/app.db/words_content"]);
    assert_eq!(left.state(&[]).unwrap().uncompared, [""; 0]);
}

#[test]
fn tables_that_are_only_named_like_those_of_fts5_are_compared_and_a_contentless_one_is_listed() {
    let with_id = |id: u8| {
        Volume::with_sql(&format!(
            "{USERS} CREATE TABLE users_data (id); INSERT INTO users_data VALUES ({id});
             CREATE TABLE posts_content (id, body); INSERT INTO posts_content VALUES ({id}, 'a');
             CREATE VIRTUAL TABLE posts USING fts5(body, content = 'posts_content');
             CREATE VIRTUAL TABLE bare USING fts5(body, content = '');"
        ))
    };
    assert_eq!(differences(&with_id(1), &with_id(2), &[]), ["/app.db/posts_content", "/app.db/users_data"]);
    assert_eq!(with_id(1).state(&[]).unwrap().uncompared, ["app.db#bare (contentless FTS5 table)"]);
}

#[test]
fn chroma_and_lancedb_are_left_out_from_level_21_but_the_files_beside_them_are_not() {
    let with = |noise: u8, upload: u8| {
        Volume::with_files(&[
            ("chroma.sqlite3", &[noise]),
            (&format!("index-{noise}/header.bin"), &[noise]),
            ("notes.lance/_versions/1.manifest", &[noise]),
            ("notes.lance/data/a.lance", &[noise]),
            ("uploads/header.bin", &[upload]),
            ("uploads/photo", b"1"),
        ])
    };
    assert_eq!(differences(&with(1, 1), &with(2, 2), &[]), ["/uploads/header.bin"]);
    assert!(!are_equal_at_level_20(&with(1, 1), &with(2, 1)));
    assert_eq!(
        with(1, 1).state(&[]).unwrap().uncompared,
        ["chroma.sqlite3 (Chroma)", "notes.lance/ (LanceDB)"]
    );
}

#[test]
fn only_a_log_that_is_not_read_is_listed() {
    let volume =
        Volume::with_files(&[("a.db", b"secret"), ("a.db-wal", b"1"), ("b.db", b"1"), ("b.db-wal", b"")]);
    let connection = volume.connect();
    connection.execute_batch(&format!("PRAGMA journal_mode = WAL; {USERS}")).unwrap();
    assert_eq!(volume.state(&[]).unwrap().uncompared, ["a.db-wal (log of an unknown database)"]);
    assert_eq!(volume.state(&["/a.db"]).unwrap().uncompared, [""; 0]);
}
