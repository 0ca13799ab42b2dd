//! A key-value application, in memory or in files, with endpoints that export and import its state.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering::SeqCst};

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use futures::{StreamExt, stream};
use parking_lot::Mutex;

use crate::support::web::Server;

pub(super) type Data = BTreeMap<String, String>;

/// One instance. Dropping it closes its port and connections, as a process exit would.
pub(super) struct StoreApp {
    pub(super) state: Arc<AppState>,
    _server: Server,
}

#[derive(Default)]
pub(super) struct AppState {
    pub(super) data: Mutex<Data>,
    folder: Option<PathBuf>,
    pub(super) commands: AtomicUsize,
    /// Exports and imports that have begun.
    pub(super) transfers: AtomicUsize,
    /// Makes exports, imports and appends take effect but never respond.
    pub(super) hangs: AtomicBool,
    /// Delays the response to an import until it is cleared.
    pub(super) holds_imports: AtomicBool,
    /// Until it is cleared, an append of `slow` gets no response, and `POST /data/poison` gets 429.
    pub(super) holds_commands: AtomicBool,
    /// How long each append takes.
    pub(super) append_delay_ms: AtomicU64,
    /// Delays `GET /state` until it is cleared.
    pub(super) holds_reads: AtomicBool,
    pub(super) reads: AtomicUsize,
    /// How long each `GET /state` takes.
    pub(super) read_delay_ms: AtomicU64,
    /// Unless it is 0, `GET /check` responds with this status instead of the state.
    pub(super) check_status: AtomicU16,
    pub(super) fails_imports: AtomicBool,
    /// Makes `POST /data/poison` succeed.
    pub(super) is_fixed: AtomicBool,
    /// Makes `PUT` fail with 507.
    pub(super) is_full: AtomicBool,
    /// Makes imports lose a key.
    pub(super) is_lossy: AtomicBool,
    /// Makes each write report a length that is larger by this much, as another version might.
    pub(super) length_offset: AtomicUsize,
}

impl StoreApp {
    /// With `folder`, loads the state from there and writes each command to it.
    pub(super) fn start(port: u16, folder: Option<PathBuf>) -> Self {
        let files = folder.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap()).map(Result::unwrap);
        let data = files.filter(|file| file.file_name() != ".decree").map(|file| {
            (file.file_name().into_string().unwrap(), std::fs::read_to_string(file.path()).unwrap())
        });
        let state = Arc::new(AppState { data: Mutex::new(data.collect()), folder, ..AppState::default() });
        let router = Router::new()
            .route("/data/{key}", put(replace).post(append).delete(remove).get(read))
            .route("/data/{key}/echo", post(read))
            .route("/data/guarded", put(guarded))
            .route("/data/poison", post(poison))
            .route("/data/stream", post(subscribe))
            .route("/state", get(read_all))
            .route("/check", get(check))
            .route("/snapshot", get(save))
            .route("/restore", post(load))
            .layer(DefaultBodyLimit::disable())
            .with_state(state.clone());
        Self { state, _server: Server::at(port, router) }
    }

    pub(super) fn data(&self) -> Data {
        self.state.data.lock().clone()
    }
}

impl AppState {
    fn update(&self, key: String, change: impl FnOnce(&mut String)) -> String {
        self.commands.fetch_add(1, SeqCst);
        let mut data = self.data.lock();
        let value = data.entry(key.clone()).or_default();
        change(value);
        if let Some(folder) = &self.folder {
            std::fs::write(folder.join(&key), &value).unwrap();
        }
        (value.len() + self.length_offset.load(SeqCst)).to_string()
    }

    async fn respond<T>(&self, response: T) -> T {
        if self.hangs.load(SeqCst) { std::future::pending().await } else { response }
    }
}

async fn replace(
    State(app): State<Arc<AppState>>,
    Path(key): Path<String>,
    body: String,
) -> Result<String, StatusCode> {
    if app.is_full.load(SeqCst) {
        return Err(StatusCode::INSUFFICIENT_STORAGE);
    }
    Ok(app.update(key, |value| *value = body))
}

async fn append(State(app): State<Arc<AppState>>, Path(key): Path<String>, body: String) -> String {
    let length = app.update(key, |value| value.push_str(&body));
    if body == "slow" {
        until_cleared(&app.holds_commands).await;
    }
    if let delay @ 1.. = app.append_delay_ms.load(SeqCst) {
        tokio::time::sleep(std::time::Duration::from_millis(delay)).await;
    }
    app.respond(length).await
}

async fn read(State(app): State<Arc<AppState>>, Path(key): Path<String>) -> String {
    app.data.lock().get(&key).cloned().unwrap_or_default()
}

async fn read_all(State(app): State<Arc<AppState>>) -> Json<Data> {
    app.reads.fetch_add(1, SeqCst);
    until_cleared(&app.holds_reads).await;
    if let delay @ 1.. = app.read_delay_ms.load(SeqCst) {
        tokio::time::sleep(std::time::Duration::from_millis(delay)).await;
    }
    Json(app.data.lock().clone())
}

async fn check(State(app): State<Arc<AppState>>) -> Result<Json<Data>, StatusCode> {
    match app.check_status.load(SeqCst) {
        0 => Ok(Json(app.data.lock().clone())),
        status => Err(StatusCode::from_u16(status).unwrap()),
    }
}

async fn until_cleared(flag: &AtomicBool) {
    while flag.load(SeqCst) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn remove(State(app): State<Arc<AppState>>, Path(key): Path<String>) -> StatusCode {
    if let Some(folder) = &app.folder {
        let _ = std::fs::remove_file(folder.join(&key));
    }
    app.data.lock().remove(&key).map_or(StatusCode::NOT_FOUND, |_| StatusCode::OK)
}

/// Succeeds only after 30 other commands, so `compact` is wrong for it.
async fn guarded(State(app): State<Arc<AppState>>) -> StatusCode {
    if app.commands.load(SeqCst) >= 30 { StatusCode::OK } else { StatusCode::CONFLICT }
}

async fn poison(State(app): State<Arc<AppState>>, body: String) -> Result<String, StatusCode> {
    if app.holds_commands.load(SeqCst) {
        return Err(StatusCode::TOO_MANY_REQUESTS);
    }
    if !app.is_fixed.load(SeqCst) {
        return Err(StatusCode::SERVICE_UNAVAILABLE);
    }
    Ok(app.update("poison".into(), |value| value.push_str(&body)))
}

/// Changes the state with each of two events, and then sends only comments.
async fn subscribe(State(app): State<Arc<AppState>>) -> Response {
    let events = stream::iter(0..2).then(move |_| {
        let app = app.clone();
        async move {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            Ok::<_, std::io::Error>(
                Event::default().data(app.update("stream".into(), |value| value.push('x'))),
            )
        }
    });
    let comments = KeepAlive::new().interval(std::time::Duration::from_millis(200));
    Sse::new(events.chain(stream::pending())).keep_alive(comments).into_response()
}

async fn save(State(app): State<Arc<AppState>>) -> Json<Data> {
    app.transfers.fetch_add(1, SeqCst);
    let data = app.data.lock().clone();
    app.respond(Json(data)).await
}

/// Appends instead of replacing, so that a second import into the same instance is noticed.
async fn load(State(app): State<Arc<AppState>>, Json(loaded): Json<Data>) -> StatusCode {
    for (key, value) in loaded.into_iter().skip(app.is_lossy.load(SeqCst).into()) {
        app.data.lock().entry(key).or_default().push_str(&value);
    }
    app.transfers.fetch_add(1, SeqCst);
    until_cleared(&app.holds_imports).await;
    app.respond(if app.fails_imports.load(SeqCst) { StatusCode::BAD_REQUEST } else { StatusCode::OK }).await
}
