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
/// Small pages let the file end within a block, and make automatic checkpoints frequent.
const SET_UP: &str = "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; CREATE TABLE t (id INTEGER PRIMARY KEY, n, pad); \
    WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 500) INSERT INTO t SELECT i, 0, randomblob(700) FROM c";
const ROWS: &str = "SELECT group_concat(id || ':' || n || ':' || hex(substr(pad, 1, 4))) FROM t";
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
        } else if line.starts_with("SELECT") || line == CHECKPOINT {
            connection
                .query_row(&line, [], |row| Ok(format!("{:?}", row.get::<_, rusqlite::types::Value>(0)?)))
        } else {
            connection.execute_batch(&line).map(|()| String::new())
        };
        println!("{REPLY}{}", reply.unwrap_or_else(|error| format!("error: {error}")));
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
        self.run("UPDATE t SET n = n + 1 WHERE id = (SELECT min(id) FROM t)");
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

    fn work(&mut self, random: &mut Random) {
        let application = &mut self.application;
        let divisor = random.pick(&[2, 3, 50, 400]);
        match random.pick(&[0, 0, 0, 1, 1, 2, 3, 4, 5, 6]) {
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
                application.run(RECONNECT);
            }
        }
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
    let connection = Connection::open(target.path().join("data/app.db")).unwrap();
    let check: String = connection.query_row("PRAGMA integrity_check", [], |row| row.get(0)).unwrap();
    assert_eq!(check, "ok");
    format!("{:?}", connection.query_row(ROWS, [], |row| row.get::<_, rusqlite::types::Value>(0)).unwrap())
}

#[tokio::test]
async fn a_pinned_copy_has_the_state_at_its_position_whatever_the_application_does_next() {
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
            for _ in 0..6 {
                pod.work(&mut random);
            }
            // An abandoned capture must not spoil the next one.
            if random.pick(&[true, true, false]) {
                assert!(restored_rows(&frozen) == expected);
            }
        }
        let expected = pod.application.ask(ROWS);
        assert!(restored_rows(&pod.capture_with(None).await) == expected);
    }
}

#[tokio::test]
async fn the_application_cannot_checkpoint_or_leave_wal_mode_until_the_pin_ends() {
    let mut pod = Pod::new();
    let frozen = pod.capture().await;
    assert!(pod.application.is_checkpoint_busy());
    assert!(pod.application.ask("PRAGMA journal_mode = DELETE").contains("locked"));
    frozen.complete().unwrap();
    assert!(!pod.kept.is_pinned() && !pod.application.is_checkpoint_busy());
    assert!(pod.kept.take_pin_time() > Duration::ZERO);
    drop(frozen);

    drop(pod.capture().await);
    assert!(!pod.kept.is_pinned() && !pod.application.is_checkpoint_busy());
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
async fn a_file_that_changes_under_its_pin_fails_the_copy_and_is_then_read_in_the_pause() {
    let pod = Pod::new();
    let frozen = pod.capture().await;
    overwrite(&pod.database, 100_000, b"not SQLite");
    fs::File::open(&pod.database).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    for error in [frozen.complete().unwrap_err(), frozen.fingerprints().unwrap_err()] {
        assert_eq!(error.to_string(), "/data/app.db changed while it was pinned");
    }
    drop(frozen);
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
    assert!(pod.kept.is_warm() && !pod.application.is_checkpoint_busy());
    let expected = pod.application.ask(ROWS);
    let frozen = pod.capture().await;
    assert!(pod.kept.is_pinned() && restored_rows(&frozen) == expected);
}
