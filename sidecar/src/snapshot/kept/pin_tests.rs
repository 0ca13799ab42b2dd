//! Tests of pinned databases. The application is a child process, because closing a file ends a process's own locks on it.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use rusqlite::Connection;
use tempfile::TempDir;

use super::*;
use crate::snapshot::volume::fixture::{Random, overwrite};
use crate::util::background::{self, Job};

const DATABASE: &str = "DECREE_TEST_DATABASE";
const REPLY: &str = "reply: ";
const RECONNECT: &str = "reconnect";
/// Closes the database, moves its main file to `archive.db`, and starts a new one.
const ARCHIVE: &str = "archive";
/// Starts a checkpoint that waits for up to an hour on another connection. Replies once it has the writer's lock.
const START_TIMER: &str = "start the timer";
/// Small pages let the file end within a block, and make automatic checkpoints frequent.
const SET_UP: &str = "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; CREATE TABLE t (id INTEGER PRIMARY KEY, n, pad); \
    WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 500) INSERT INTO t SELECT i, 0, randomblob(700) FROM c";
const ROWS: &str = "SELECT group_concat(id || ':' || n || ':' || hex(substr(pad, 1, 4))) FROM t";
const WRITE: &str = "UPDATE t SET n = n + 1 WHERE id = (SELECT min(id) FROM t)";
const CHANGED: &str = "/data/app.db changed while it was pinned";
const CHECKPOINT: &str = "PRAGMA wal_checkpoint(TRUNCATE)";

/// Runs each line as SQL, and replies with the first value or the error.
#[test]
#[ignore = "runs in a child process"]
fn child_application() {
    let Some(path) = std::env::var_os(DATABASE) else { return };
    let connect = || {
        let connection = Connection::open(&path).unwrap();
        let settings = "PRAGMA busy_timeout = 0; PRAGMA synchronous = OFF; PRAGMA wal_autocheckpoint = 20";
        connection.execute_batch(settings).unwrap();
        connection
    };
    let mut connection = connect();
    for line in io::stdin().lines().map(Result::unwrap) {
        let reply = if line == RECONNECT {
            drop(connection);
            connection = connect();
            connection.execute_batch("SELECT * FROM t WHERE 0").map(|()| String::new())
        } else if line == ARCHIVE {
            drop(connection);
            fs::rename(&path, Path::new(&path).with_file_name("archive.db")).unwrap();
            connection = connect();
            connection.execute_batch(SET_UP).map(|()| String::new())
        } else if line == START_TIMER {
            start_timer(Path::new(&path), &connection);
            Ok(String::new())
        } else if line.starts_with("SELECT") || line == CHECKPOINT {
            connection
                .query_row(&line, [], |row| Ok(format!("{:?}", row.get::<_, rusqlite::types::Value>(0)?)))
        } else {
            connection.execute_batch(&line).map(|()| String::new())
        };
        println!("{REPLY}{}", reply.unwrap_or_else(|error| format!("error: {error}")));
    }
}

fn start_timer(path: &Path, commands: &Connection) {
    let own = Connection::open(path).unwrap();
    own.busy_timeout(Duration::from_secs(3600)).unwrap();
    let timer = std::thread::spawn(move || own.query_row(CHECKPOINT, [], |_| Ok(())).unwrap());
    while !timer.is_finished() && commands.execute_batch("BEGIN IMMEDIATE; ROLLBACK").is_ok() {
        std::thread::sleep(Duration::from_millis(1));
    }
}

struct Application {
    process: Child,
    replies: BufReader<ChildStdout>,
}

impl Application {
    fn start(database: &Path) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "snapshot::kept::pin_tests::child_application", "--ignored", "--nocapture"])
            .env(DATABASE, database)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self { replies: BufReader::new(process.stdout.take().unwrap()), process }
    }

    fn ask(&mut self, sql: &str) -> String {
        writeln!(self.process.stdin.as_ref().unwrap(), "{sql}").unwrap();
        let mut lines = (&mut self.replies).lines().map(Result::unwrap);
        lines.find_map(|line| Some(line.split_once(REPLY)?.1.to_owned())).unwrap()
    }

    fn run(&mut self, sql: &str) {
        assert_eq!(self.ask(sql), "", "{sql}");
    }

    fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    fn is_checkpoint_busy(&mut self) -> bool {
        self.run(WRITE);
        self.ask(CHECKPOINT) != "Integer(0)"
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.kill();
    }
}

struct Pod {
    application: Application,
    kept: Arc<KeptCopy>,
    database: PathBuf,
    volume: TempDir,
    _state: TempDir,
}

impl Pod {
    fn new() -> Self {
        let [volume, state] = [(); 2].map(|()| TempDir::new().unwrap());
        fs::create_dir(volume.path().join("data")).unwrap();
        let database = volume.path().join("data/app.db");
        let mut application = Application::start(&database);
        application.run(SET_UP);
        let kept = KeptCopy::new(StagingArea::new(state.path(), None));
        Self { application, kept, database, volume, _state: state }
    }

    async fn capture(&self) -> Frozen {
        let pinning = Pinning { min_bytes: 0, min_duration: Duration::ZERO };
        self.capture_with(Some(pinning)).await
    }

    async fn capture_with(&self, pinning: Option<Pinning>) -> Frozen {
        self.kept.capture(self.volume.path(), &Ignored::default(), pinning, |_| false).await.unwrap().unwrap()
    }

    async fn assert_next_pin_holds(&mut self) {
        assert!(self.kept.is_warm());
        let expected = self.application.ask(ROWS);
        let frozen = self.capture().await;
        assert!(self.kept.is_pinned() && restored_rows(&frozen) == expected);
    }

    /// Returns whether a pin may give way. It does to a close, and to a slow checkpoint or recovery, which both hold the
    /// locks of a waiting checkpoint.
    fn work(&mut self, random: &mut Random) -> bool {
        let application = &mut self.application;
        let divisor = random.pick(&[2, 3, 50, 400]);
        let step = random.pick(&[0, 0, 0, 1, 1, 2, 3, 4, 5, 6]);
        match step {
            0 => application
                .run(&format!("UPDATE t SET n = n + 1, pad = randomblob(700) WHERE id % {divisor} = 0")),
            1 => application.run("INSERT INTO t (n, pad) SELECT n, randomblob(700) FROM t LIMIT 70"),
            2 => application.run(&format!("DELETE FROM t WHERE id > 50 AND id % {divisor} = 1")),
            3 => drop(application.ask(CHECKPOINT)),
            4 => application.run("VACUUM"),
            5 => application.run(RECONNECT),
            _ => {
                application.run("BEGIN; UPDATE t SET n = -1, pad = randomblob(9000)");
                application.kill();
                *application = Application::start(&self.database);
                assert!(application.ask(ROWS).starts_with("Text"));
            }
        }
        matches!(step, 3 | 5 | 6)
    }
}

/// The rows that an application would find after a restore of `frozen`.
fn restored_rows(frozen: &Frozen) -> String {
    let target = TempDir::new().unwrap();
    fs::create_dir(target.path().join("data")).unwrap();
    let mut reader = crate::snapshot::volume::content::BlockReader::new();
    frozen
        .read(&mut |entry, file| {
            if file.is_some() {
                fs::copy(frozen.root().join(entry.path()), target.path().join(entry.path()))?;
            }
            reader.fingerprint(entry, file.as_ref())
        })
        .unwrap();
    rows_in(&target.path().join("data/app.db"))
}

fn rows_in(database: &Path) -> String {
    let connection = Connection::open(database).unwrap();
    let check: String = connection.query_row("PRAGMA integrity_check", [], |row| row.get(0)).unwrap();
    assert_eq!(check, "ok");
    format!("{:?}", connection.query_row(ROWS, [], |row| row.get::<_, rusqlite::types::Value>(0)).unwrap())
}

#[tokio::test]
async fn a_pinned_copy_has_the_state_at_its_position_unless_the_pin_gives_way() {
    for seed in 0..8 {
        println!("seed {seed}");
        let mut random = Random(seed);
        let mut pod = Pod::new();
        for _ in 0..8 {
            for _ in 0..random.pick(&[0, 1, 4]) {
                pod.work(&mut random);
            }
            let expected = pod.application.ask(ROWS);
            let frozen = pod.capture().await;
            assert!(pod.kept.is_pinned());
            let mut may_give_way = false;
            for _ in 0..6 {
                may_give_way |= pod.work(&mut random);
            }
            // An abandoned capture must not spoil the next one.
            if random.pick(&[false, false, true]) {
                continue;
            }
            match frozen.complete() {
                Ok(()) => assert!(restored_rows(&frozen) == expected),
                Err(error) => assert!(may_give_way, "{error}"),
            }
            *pod.kept.status.pin_failed.lock() = None;
        }
        let expected = pod.application.ask(ROWS);
        assert!(restored_rows(&pod.capture_with(None).await) == expected);
    }
}

#[tokio::test]
async fn a_checkpoint_that_does_not_wait_is_busy_until_the_pin_ends() {
    let mut pod = Pod::new();
    let frozen = pod.capture().await;
    assert!(pod.application.is_checkpoint_busy());
    frozen.complete().unwrap();
    assert!(!pod.kept.is_pinned() && !pod.application.is_checkpoint_busy());
    assert!(pod.kept.take_pin_time() > Duration::ZERO);
    drop(frozen);

    drop(pod.capture().await);
    assert!(!pod.kept.is_pinned() && !pod.application.is_checkpoint_busy());
}

#[tokio::test]
async fn a_pin_gives_way_to_a_timers_checkpoint_so_that_commands_can_write() {
    let mut pod = Pod::new();
    let frozen = pod.capture().await;
    pod.application.run(WRITE);
    pod.application.run(START_TIMER);
    // Nothing else ends the pin, so this would fail after a minute.
    pod.application.run(&format!("PRAGMA busy_timeout = 60000; {WRITE}"));
    assert_eq!(frozen.complete().unwrap_err().to_string(), CHANGED);
    drop(frozen);
    pod.assert_next_pin_holds().await;
}

#[tokio::test]
async fn a_pin_does_not_give_way_to_a_long_transaction() {
    let mut pod = Pod::new();
    let expected = pod.application.ask(ROWS);
    let frozen = pod.capture().await;
    pod.application.run(&format!("BEGIN; {WRITE}"));
    tokio::time::sleep(Duration::from_millis(200)).await;
    pod.application.run("COMMIT");
    assert!(pod.application.is_checkpoint_busy());
    assert!(restored_rows(&frozen) == expected);
}

#[tokio::test]
async fn a_database_that_is_closed_and_moved_under_a_pin_has_all_its_rows() {
    let mut pod = Pod::new();
    pod.application.run(WRITE);
    let frozen = pod.capture().await;
    assert!(pod.kept.is_pinned());
    pod.application.run(WRITE);
    let expected = pod.application.ask(ROWS);
    pod.application.run(ARCHIVE);
    assert_eq!(frozen.complete().unwrap_err().to_string(), CHANGED);
    drop(frozen);
    assert!(rows_in(&pod.database.with_file_name("archive.db")) == expected);
    pod.assert_next_pin_holds().await;
}

#[tokio::test]
async fn the_application_can_leave_wal_mode_under_a_pin() {
    let mut pod = Pod::new();
    let frozen = pod.capture().await;
    pod.application.run("PRAGMA journal_mode = DELETE");
    assert_eq!(frozen.complete().unwrap_err().to_string(), CHANGED);
}

#[tokio::test]
async fn a_database_is_read_in_the_pause_unless_it_is_large_open_and_in_wal_mode() {
    let mut pod = Pod::new();
    let expected = pod.application.ask(ROWS);
    let assert_read =
        |kept: &KeptCopy, frozen: Frozen| assert!(!kept.is_pinned() && restored_rows(&frozen) == expected);
    assert_read(&pod.kept, pod.capture_with(Some(Pinning::LARGE)).await);

    let link = pod.volume.path().join("other.db");
    fs::hard_link(&pod.database, &link).unwrap();
    assert_read(&pod.kept, pod.capture().await);
    fs::remove_file(link).unwrap();

    pod.application.kill();
    assert!(pod.database.with_extension("db-shm").exists());
    assert_read(&pod.kept, pod.capture().await);

    pod.application = Application::start(&pod.database);
    pod.application.run("PRAGMA journal_mode = DELETE");
    assert_read(&pod.kept, pod.capture().await);
}

#[tokio::test]
async fn a_file_that_changes_under_two_pins_in_a_row_is_then_read_in_the_pause() {
    let pod = Pod::new();
    for seconds in [1, 2] {
        let frozen = pod.capture().await;
        overwrite(&pod.database, 100_000, b"not SQLite");
        let modified = std::time::UNIX_EPOCH + Duration::from_secs(seconds);
        fs::File::open(&pod.database).unwrap().set_modified(modified).unwrap();
        for error in [frozen.complete().unwrap_err(), frozen.fingerprints().unwrap_err()] {
            assert_eq!(error.to_string(), CHANGED);
        }
    }
    let frozen = pod.capture().await;
    assert!(!pod.kept.is_pinned());
    assert!(fs::read(frozen.root().join("data/app.db")).unwrap() == fs::read(&pod.database).unwrap());
}

#[tokio::test]
async fn a_pin_ends_when_the_wal_has_grown_too_much() {
    let pod = Pod::new();
    let frozen = pod.capture().await;
    let wal = fs::OpenOptions::new().write(true).open(pod.database.with_extension("db-wal")).unwrap();
    wal.set_len(1 << 30).unwrap();
    assert!(frozen.complete().unwrap_err().to_string().contains("grew too much"));
    assert!(!pod.kept.is_pinned());
}

#[tokio::test]
async fn a_canceled_pin_ends_and_leaves_the_copy_warm() {
    let mut pod = Pod::new();
    let frozen = pod.capture().await;
    let (sender, ended) = tokio::sync::oneshot::channel();
    drop(Job::spawn(move || {
        while background::checkpoint().is_ok() {}
        sender.send(frozen.complete()).unwrap();
    }));
    assert!(ended.await.unwrap().is_err());
    assert!(!pod.application.is_checkpoint_busy());
    pod.assert_next_pin_holds().await;
}
