//! The project's existing SQLite database is adopted as the class's volume.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{PASSWORD, Project, add_user, submit};
use crate::applications::{programs, start};

/// Every file comes from the export.
const SERVE: &str = r#"cd "$DECREE_DIR" &&
    PYTHONPATH="$PYTHONPATH:$0" exec python3 manage.py runserver --noreload "127.0.0.1:$PORT""#;

#[test]
#[ignore = "needs Django: cargo verify"]
fn an_existing_sqlite_database_is_adopted_and_survives_a_rebuild() -> Result<()> {
    let project = Project::create()?;
    let root = project.directory.path();
    let source = || -> Result<_> {
        let names = root.join("shop").read_dir()?.map(|entry| Ok(entry?.file_name()));
        Ok((names.collect::<Result<Vec<_>>>()?, std::fs::read(root.join("shop/db.sqlite3"))?))
    };
    let original = source()?;
    let mut export = Command::new(programs()?.join("decree"));
    let output =
        export.args(["export", "--from-files", "shop", "-o", "seed.decree"]).current_dir(root).output()?;
    ensure!(output.status.success(), "decree export: {}", String::from_utf8_lossy(&output.stderr));

    let [engine, seed, django] = [root.join("engine.json"), root.join("seed.decree"), project.django.clone()]
        .map(|path| path.display().to_string());
    let arguments = ["--agents=2", "--start-timeout=80", "-f", &engine, "--", "sh", "-c", SERVE, &django];
    let mut session = start(root, &[&["--from", seed.as_str()][..], &arguments[..]].concat())?;
    // Only the adopted database has this account.
    let login = [("username", "admin"), ("password", PASSWORD), ("next", "/admin/")];
    let cookie = submit(&session, "", "/admin/login/", &login)?.context("find the session cookie")?;
    add_user(&session, &cookie, "after-adoption")?;
    let database = project.database(&session)?;
    ensure!(database.contains("after-adoption"), "the new user is not in {database}");

    // Every start erases the copies' files.
    ensure!(session.interrupt()?, "{}", session.output());
    let rebuilt = project.database(&start(root, &arguments)?)?;
    ensure!(rebuilt == database, "before the rebuild: {database}\nafter it: {rebuilt}");
    ensure!(source()? == original, "the source's database or its list of files changed");
    Ok(())
}
