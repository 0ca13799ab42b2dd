//! A minimal S3 server that imitates how some servers treat conditional writes. The cluster tests use a real one.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::document::snapshots::S3;
use parking_lot::Mutex;

use super::member::Member;
use super::web::Server;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Conditions {
    #[default]
    Enforced,
    /// An ETag in quotes never matches.
    Unquoted,
    Ignored,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadFault {
    Hang,
    Refuse,
    RefuseOnce,
}

#[derive(Default)]
struct Bucket {
    conditions: Conditions,
    /// The content and the ETag, by key.
    objects: BTreeMap<String, (Bytes, usize)>,
    writes: usize,
    refused_suffix: Option<&'static str>,
    refusals: usize,
    /// Applies to a GET of a key that contains the text.
    read_fault: Option<(&'static str, ReadFault)>,
}

impl Bucket {
    fn fault_for(&mut self, path: &str) -> Option<ReadFault> {
        let (_, fault) = self.read_fault.filter(|(part, _)| path.contains(part))?;
        self.refusals += 1;
        if let ReadFault::RefuseOnce = fault {
            self.read_fault = None;
        }
        Some(fault)
    }
}

/// Runs until dropped.
pub(crate) struct S3Server {
    bucket: Arc<Mutex<Bucket>>,
    server: Server,
}

impl S3Server {
    pub(crate) fn start(conditions: Conditions) -> Self {
        let bucket = Arc::new(Mutex::new(Bucket { conditions, ..Bucket::default() }));
        let server = Server::start(Router::new().fallback(handle).with_state(bucket.clone()));
        Self { bucket, server }
    }

    pub(crate) fn bucket(&self) -> S3 {
        let endpoint = Some(self.server.url());
        let access_key = Some("s3.json".into());
        S3 { endpoint, bucket: "bucket".into(), access_key, ..S3::default() }
    }

    /// Makes a member store its snapshots here.
    pub(crate) fn configure(&self, member: &Member) {
        member.put("s3.json", r#"{"id": "id", "secret": "secret"}"#);
        member.reconfigure(|document| {
            document.features.snapshots.get_or_insert_default().s3 = Some(self.bucket())
        });
    }

    pub(crate) fn set_conditions(&self, conditions: Conditions) {
        self.bucket.lock().conditions = conditions;
    }

    /// Responds with 412 to every PUT of a key with this suffix.
    pub(crate) fn refuse_puts_of(&self, suffix: Option<&'static str>) {
        self.bucket.lock().refused_suffix = suffix;
    }

    pub(crate) fn fail_reads_of(&self, part_of_key: &'static str, fault: ReadFault) {
        self.bucket.lock().read_fault = Some((part_of_key, fault));
    }

    /// A read that hangs already goes on hanging.
    pub(crate) fn serve_reads(&self) {
        self.bucket.lock().read_fault = None;
    }

    pub(crate) fn refusals(&self) -> usize {
        self.bucket.lock().refusals
    }

    pub(crate) fn objects(&self) -> Vec<(String, Bytes)> {
        self.bucket.lock().objects.iter().map(|(key, (content, _))| (key.clone(), content.clone())).collect()
    }

    pub(crate) fn count(&self, part_of_key: &str) -> usize {
        self.bucket.lock().objects.keys().filter(|key| key.contains(part_of_key)).count()
    }
}

async fn handle(
    State(bucket): State<Arc<Mutex<Bucket>>>,
    Query(query): Query<BTreeMap<String, String>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let fault = if method == Method::GET { bucket.lock().fault_for(uri.path()) } else { None };
    match fault {
        Some(ReadFault::Hang) => return std::future::pending().await,
        Some(ReadFault::Refuse | ReadFault::RefuseOnce) => return StatusCode::FORBIDDEN.into_response(),
        None => {}
    }
    let bucket = &mut *bucket.lock();
    let key = uri.path().trim_start_matches("/bucket/");
    match (method, query.get("prefix"), bucket.objects.get(key)) {
        (Method::GET, Some(prefix), _) => {
            let objects = bucket.objects.iter().filter(|(key, _)| key.starts_with(prefix));
            let item = |(key, (content, _)): (&String, &(Bytes, usize))| {
                let time = "<LastModified>2020-01-01T00:00:00Z</LastModified>";
                let size = content.len();
                format!("<Contents><Key>{key}</Key>{time}<Size>{size}</Size></Contents>")
            };
            format!("<ListBucketResult>{}</ListBucketResult>", objects.map(item).collect::<String>())
                .into_response()
        }
        (Method::GET, None, Some((content, tag))) => {
            let modified = ("last-modified", "Wed, 01 Jan 2020 00:00:00 GMT".into());
            ([("etag", format!("\"{tag}\"")), modified], content.clone()).into_response()
        }
        (Method::PUT, _, existing) => {
            let quote = if bucket.conditions == Conditions::Unquoted { "" } else { "\"" };
            let tag = existing.map(|(_, tag)| format!("{quote}{tag}{quote}"));
            let is_stale =
                headers.get("if-match").is_some_and(|wanted| wanted.to_str().ok() != tag.as_deref())
                    || headers.contains_key("if-none-match") && existing.is_some();
            let is_refused = bucket.refused_suffix.is_some_and(|suffix| key.ends_with(suffix));
            bucket.refusals += usize::from(is_refused);
            if is_refused || is_stale && bucket.conditions != Conditions::Ignored {
                return StatusCode::PRECONDITION_FAILED.into_response();
            }
            bucket.writes += 1;
            bucket.objects.insert(key.to_owned(), (body, bucket.writes));
            [("etag", format!("\"{}\"", bucket.writes))].into_response()
        }
        (Method::DELETE, ..) => {
            bucket.objects.remove(key);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}
