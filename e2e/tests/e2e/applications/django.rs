//! The admin site of a project as `django-admin startproject` creates it, with the Python hook and stored cookies.
//!
//! Its SQLite database holds session keys, password salts and timestamps.

mod backup;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::during_reads;
use serde_json::json;

use super::session::Session;
use super::{readers, restore_second_agent, start};

const PASSWORD: &str = "only-for-this-test";
/// Django accepts any token that is the same in the cookie and the form.
const CSRF_TOKEN: &str = "abcdefghijklmnopqrstuvwxyz012345";
/// Each copy starts from the project's files, unless a snapshot has restored its own.
const SERVE: &str = r#"cd "$DECREE_DIR" && { [ -e manage.py ] || cp -R "$0"/. .; } &&
    PYTHONPATH="$PYTHONPATH:$1" exec python3 manage.py runserver --noreload "127.0.0.1:$PORT""#;

struct Project {
    directory: tempfile::TempDir,
    django: PathBuf,
}

impl Project {
    fn create() -> Result<Self> {
        let project = Self {
            directory: tempfile::tempdir()?,
            django: Parts::locate()?.ensure_django(&Progress::new())?,
        };
        let root = project.directory.path();
        project.python(root, &["-m", "django", "startproject", "shop"])?;
        project.python(&root.join("shop"), &["manage.py", "migrate"])?;
        let superuser =
            ["manage.py", "createsuperuser", "--no-input", "--username=admin", "--email=a@example.com"];
        project.python(&root.join("shop"), &superuser)?;
        let class = json!({
            "class": "shop",
            "app": {"port": 8000, "deterministic": {"runtime": "Python"}},
            "replicate": {"storeHeaders": ["Cookie"], "rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
            "snapshot": {"volume": {"name": "data"}},
        });
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1",
            "kind": "DecisionEngine",
            "metadata": {"name": "shop"},
            "spec": {"consensusGroup": {"name": "shop"}, "snapshots": {}, "agents": [class]},
        });
        std::fs::write(root.join("engine.json"), engine.to_string())?;
        Ok(project)
    }

    fn python(&self, directory: &Path, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("python3");
        command.env("PYTHONPATH", &self.django).env("DJANGO_SUPERUSER_PASSWORD", PASSWORD);
        let output = command.args(arguments).current_dir(directory).output()?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn serve(&self) -> Result<Session> {
        let root = self.directory.path();
        let [engine, files, django] = [root.join("engine.json"), root.join("shop"), self.django.clone()]
            .map(|path| path.display().to_string());
        start(root, &["--start-timeout=80", "-f", &engine, "--", "sh", "-c", SERVE, &files, &django])
    }

    /// The whole database as SQL, which must be the same in every copy.
    fn database(&self, session: &Session) -> Result<String> {
        let script = "import sqlite3; print(*sqlite3.connect('db.sqlite3').iterdump(), sep='\\n')";
        let mut dumps = Vec::new();
        for (agent, _) in session.settled()? {
            let files = format!("/proc/{}/cwd", agent.application_pid.context("find Django")?);
            dumps.push(self.python(Path::new(&files), &["-c", script])?);
        }
        ensure!(dumps.iter().all(|dump| *dump == dumps[0]), "{}", dumps.join("\n\n"));
        ensure!(!session.output().contains("DIVERGED"), "{}", session.output());
        Ok(dumps.remove(0))
    }
}

/// Submits a form while reads draw CSRF tokens, and expects a redirect. Returns the session cookie that it sets.
fn submit(session: &Session, cookie: &str, path: &str, form: &[(&str, &str)]) -> Result<Option<String>> {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0);
    let client: ureq::Agent = config.timeout_global(Some(Duration::from_secs(60))).build().into();
    let request = client
        .post(format!("{}{path}", session.url))
        .header("cookie", format!("csrftoken={CSRF_TOKEN}; {cookie}"));
    let fields = form.iter().copied().chain([("csrfmiddlewaretoken", CSRF_TOKEN)]);
    let mut response = during_reads(&readers(session)?, "/admin/login/", || Ok(request.send_form(fields)?))?;
    let body = response.body_mut().read_to_string()?;
    let is_redirected_to_login =
        response.headers().get("location").is_some_and(|to| to.as_bytes().starts_with(b"/admin/login"));
    ensure!(response.status() == 302 && !is_redirected_to_login, "POST {path}: {response:?} {body}");
    let cookies = response.headers().get_all("set-cookie").iter();
    let mut cookies = cookies.filter_map(|cookie| cookie.to_str().ok()?.split(';').next());
    Ok(cookies.find(|cookie| cookie.starts_with("sessionid=")).map(str::to_owned))
}

fn add_user(session: &Session, cookie: &str, name: &str) -> Result<()> {
    let form =
        [("username", name), ("usable_password", "true"), ("password1", PASSWORD), ("password2", PASSWORD)];
    submit(session, cookie, "/admin/auth/user/add/", &form).map(drop)
}

#[test]
#[ignore = "needs Django: cargo verify"]
fn the_databases_stay_identical_under_reads_after_a_restore_and_after_a_restart() -> Result<()> {
    let project = Project::create()?;
    let mut session = project.serve()?;
    let login = [("username", "admin"), ("password", PASSWORD), ("next", "/admin/")];
    let cookie = submit(&session, "", "/admin/login/", &login)?.context("find the session cookie")?;
    add_user(&session, &cookie, "before-restore")?;
    restore_second_agent(&session)?;
    add_user(&session, &cookie, "after-restore")?;
    let database = project.database(&session)?;
    for expected in ["before-restore", "after-restore", cookie.trim_start_matches("sessionid=")] {
        ensure!(database.contains(expected), "{expected} is not in {database}");
    }

    ensure!(session.interrupt()?);
    let session = project.serve()?;
    ensure!(project.database(&session)? == database, "the database changed in a restart");
    add_user(&session, &cookie, "after-restart")
}
