//! Installs the hooks that make Python, Node and Java applications deterministic. See [`decree_wire::hook`].
//!
//! Each hook is written in its application's language, and does not intercept system calls. Node asks the kernel for no
//! entropy during a request, and only the runtime knows which request a thread or task is serving. Source files also
//! work on any image and CPU. `sidecar/build.rs` embeds them from `sidecar/hooks/`.

pub(crate) mod blocked;
pub(crate) mod direct_calls;
mod java;
mod status_files;
pub(crate) mod table;
pub(crate) mod trust;
pub(crate) mod warnings;

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use decree_wire::entropy::EntropyKey;
use decree_wire::hook::{DIRECTORY, JAVA_JAR, Runtime};

pub use java::java_jar;

/// The path and content of each file of the Python and Node hooks.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/hook_files.rs"));
const TOKEN: &str = "token";
/// The process that holds the application's state, for a sidecar that restarts.
const WORKER: &str = "worker.json";
/// See [`table`].
const HANDLERS: &str = "handlers";
/// See [`blocked`].
const BLOCKED: &str = "blocked";
/// The addresses of this agent's proxy.
const ADDRESSES: &str = "addresses";
/// The hook reports here that it was loaded, whichever user the application runs as.
const STATUS: &str = "status";
/// The report in [`STATUS`]: empty, or the reason why the hook cannot run.
const LOADED: &str = "loaded";
/// The list in [`STATUS`] of the writes that the hook has refused.
const REFUSED: &str = "refused";
/// The log's start-up seed, and what the file holds until that is known.
const SEED: &str = "seed";
const UNKNOWN_SEED: &[u8] = b"?";
/// How many characters of the reason in [`LOADED`] a message quotes.
const REASON_LENGTH: usize = 500;

/// Writes the hook for `runtime` into `run`, the directory of the sidecar's Unix socket, and returns the hook's
/// directory. A sidecar that then starts with this directory is ready only while its application has loaded the hook.
///
/// An existing token is kept, because the application may be running.
///
/// # Errors
/// Fails if a file cannot be written, or if [`java_jar`] fails.
pub fn install(run: &Path, runtime: Runtime) -> io::Result<PathBuf> {
    let directory = run.join(DIRECTORY);
    let language = subdirectory(runtime);
    create_directory(&directory, 0o755)?;
    create_directory(&directory.join(STATUS), 0o777)?;
    for (path, content) in FILES.iter().filter(|(path, _)| Path::new(path).starts_with(&language)) {
        let mut parent = directory.clone();
        for component in Path::new(path).parent().into_iter().flatten() {
            parent.push(component);
            create_directory(&parent, 0o755)?;
        }
        replace_file(&directory.join(path), content.as_bytes())?;
    }
    if runtime == Runtime::Java {
        let jar = java_jar()?;
        create_directory(&directory.join(&language), 0o755)?;
        replace_file(&directory.join(&language).join(JAVA_JAR), &jar)?;
    }
    for prefix in [warnings::PREFIX, direct_calls::PREFIX] {
        status_files::clear(&directory.join(STATUS), prefix);
    }
    // The log may be another one than in the last run.
    replace_file(&directory.join(SEED), UNKNOWN_SEED)?;
    if !directory.join(HANDLERS).try_exists()? {
        replace_file(&directory.join(HANDLERS), &vec![0; table::FILE_BYTES])?;
    }
    blocked::clear(&directory.join(BLOCKED))?;
    for table in [HANDLERS, BLOCKED] {
        fs::set_permissions(directory.join(table), Permissions::from_mode(0o666))?;
    }
    if !directory.join(TOKEN).try_exists()? {
        let mut token = [0; 32];
        getrandom::getrandom(&mut token).map_err(|error| io::Error::other(error.to_string()))?;
        replace_file(&directory.join(TOKEN), hex::encode(token).as_bytes())?;
    }
    Ok(directory)
}

/// Removes a hook that an earlier run installed in `run`.
///
/// # Errors
/// Fails if there is one and it cannot be removed.
pub fn uninstall(run: &Path) -> io::Result<()> {
    match fs::remove_dir_all(run.join(DIRECTORY)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(()),
        result => result,
    }
}

/// Where the hook in `run` lists the writes that it has refused. See [`decree_wire::hook`].
pub fn refused_list(run: &Path) -> PathBuf {
    run.join(DIRECTORY).join(STATUS).join(REFUSED)
}

/// Whether an application with the hook in `run` may still be waiting for the log's start-up seed.
pub fn awaits_seed(run: &Path) -> bool {
    fs::read(run.join(DIRECTORY).join(SEED)).is_ok_and(|content| content == UNKNOWN_SEED)
}

/// Tells the hook in `run`, if there is one, where this agent's proxy listens. `pod_ip` is the pod's own address.
pub(crate) fn publish_proxy(run: &Path, proxy: SocketAddr, pod_ip: &str) {
    let Some(hook) = Installed::find(run) else { return };
    let port = proxy.port();
    let mut addresses = vec![proxy.to_string()];
    if proxy.ip().is_unspecified() {
        addresses.push(format!("localhost:{port}"));
        addresses.extend(pod_ip.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port).to_string()));
    }
    if let Err(error) = replace_file(&hook.directory.join(ADDRESSES), addresses.join(",").as_bytes()) {
        tracing::error!(%error, "cannot tell the hook the proxy's address; a handler's barrier read may wait for itself");
    }
}

fn subdirectory(runtime: Runtime) -> String {
    runtime.to_string().to_ascii_lowercase()
}

/// Sets the mode explicitly, because the umask could hide the hook from the application's user.
fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// A process that starts meanwhile never reads half a file.
fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    fs::write(&temporary, content)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o644))?;
    fs::rename(temporary, path)
}

/// An installed hook.
pub(crate) struct Installed {
    directory: PathBuf,
    runtime: Runtime,
    token: String,
}

impl std::fmt::Debug for Installed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Installed").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Installed {
    /// The hook in `run`, if there is one.
    pub(crate) fn find(run: &Path) -> Option<Self> {
        let directory = run.join(DIRECTORY);
        let token = fs::read_to_string(directory.join(TOKEN)).ok()?;
        let is_installed = |runtime: &Runtime| directory.join(subdirectory(*runtime)).exists();
        let runtime =
            [Runtime::Python, Runtime::Java].into_iter().find(is_installed).unwrap_or(Runtime::Node);
        Some(Self { directory, runtime, token })
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Lets the application's start-up continue. `seed` is `None` if the log has none.
    pub(crate) fn publish_seed(&self, seed: Option<&EntropyKey>) -> io::Result<()> {
        replace_file(&self.directory.join(SEED), seed.map(EntropyKey::to_hex).unwrap_or_default().as_bytes())
    }

    pub(crate) fn worker_file(&self) -> PathBuf {
        self.directory.join(WORKER)
    }

    pub(crate) fn table_file(&self) -> PathBuf {
        self.directory.join(HANDLERS)
    }

    pub(crate) fn blocked_file(&self) -> PathBuf {
        self.directory.join(BLOCKED)
    }

    pub(crate) fn status_directory(&self) -> PathBuf {
        self.directory.join(STATUS)
    }

    /// Whether a hook that has responded may have failed since. The JVM loads classes on first use, so the Java hook
    /// can meet a library that it does not support at any time.
    pub(crate) fn may_have_failed(&self) -> bool {
        self.runtime == Runtime::Java && self.report().is_ok_and(|reason| !reason.trim().is_empty())
    }

    fn report(&self) -> io::Result<String> {
        fs::read_to_string(self.directory.join(STATUS).join(LOADED))
    }

    /// Explains why the hook does not respond, from what it reported when it was loaded.
    pub(crate) fn diagnosis(&self) -> String {
        let runtime = self.runtime;
        let hidden = match runtime {
            Runtime::Python => "; a sitecustomize module earlier on that path can hide the hook",
            _ => "",
        };
        let native = if runtime == Runtime::Java { "; a native image cannot load the hook" } else { "" };
        match self.report().as_deref().map(str::trim) {
            Err(_) => format!(
                "no {runtime} process has loaded the hook; check app.deterministic.runtime, and that the \
                 application's command neither replaces nor ignores {}{hidden}{native}",
                runtime.variable()
            ),
            Ok("") => format!(
                "a {runtime} process loaded the hook, but the hook does not handle the requests on the \
                 application's port; use a supported server, and check that it gets {}{hidden}",
                runtime.variable()
            ),
            Ok(reason) => {
                format!("the hook cannot run: {}", reason.chars().take(REASON_LENGTH).collect::<String>())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_installation_keeps_the_token_and_everyone_can_read_the_files() {
        let run = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        assert!(Installed::find(run.path()).is_none());
        let token = |run: &Path| {
            install(run, Runtime::Python).unwrap();
            Installed::find(run).unwrap().token
        };
        let first = token(run.path());
        assert_eq!((first.len(), &first), (64, &token(run.path())));
        assert_ne!(first, token(other.path()));
        let mode =
            |path| fs::metadata(run.path().join(DIRECTORY).join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!(
            [TOKEN, "python/sitecustomize.py", "python", STATUS, HANDLERS].map(mode),
            [0o644, 0o644, 0o755, 0o777, 0o666]
        );
        assert!(!run.path().join("hook/node").exists());
        uninstall(run.path()).unwrap();
        uninstall(run.path()).unwrap();
        assert!(Installed::find(run.path()).is_none());
    }

    #[test]
    fn the_hook_learns_only_the_addresses_on_which_the_proxy_listens() {
        let run = tempfile::tempdir().unwrap();
        let published = |proxy: &str| {
            publish_proxy(run.path(), proxy.parse().unwrap(), "fd00::5");
            fs::read_to_string(run.path().join("hook/addresses")).ok()
        };
        assert_eq!(published("[::]:7072"), None);
        install(run.path(), Runtime::Node).unwrap();
        assert_eq!(published("[::]:7072").unwrap(), "[::]:7072,localhost:7072,[fd00::5]:7072");
        assert_eq!(published("10.0.0.1:80").unwrap(), "10.0.0.1:80");
    }

    #[test]
    fn the_diagnosis_depends_on_what_the_hook_reported() {
        let run = tempfile::tempdir().unwrap();
        let status = install(run.path(), Runtime::Node).unwrap().join("status/loaded");
        let hook = Installed::find(run.path()).unwrap();
        assert!(hook.diagnosis().starts_with("no Node process has loaded the hook"));
        fs::write(&status, "").unwrap();
        assert!(hook.diagnosis().contains("use a supported server"));
        fs::write(&status, "Node 18 is too old.\n").unwrap();
        assert_eq!(hook.diagnosis(), "the hook cannot run: Node 18 is too old.");
        assert!(!hook.may_have_failed());
    }

    #[test]
    fn the_java_hook_can_report_a_failure_after_it_was_loaded() {
        let run = tempfile::tempdir().unwrap();
        let directory = run.path().join(DIRECTORY);
        fs::create_dir_all(directory.join("java")).unwrap();
        fs::create_dir(directory.join(STATUS)).unwrap();
        fs::write(directory.join(TOKEN), "token").unwrap();
        let hook = Installed::find(run.path()).unwrap();
        assert!(hook.diagnosis().ends_with("JAVA_TOOL_OPTIONS; a native image cannot load the hook"));
        fs::write(directory.join("status/loaded"), "").unwrap();
        assert!(!hook.may_have_failed());
        fs::write(directory.join("status/loaded"), "a rule did not match").unwrap();
        assert!(hook.may_have_failed());
        assert_eq!(hook.diagnosis(), "the hook cannot run: a rule did not match");
    }
}
