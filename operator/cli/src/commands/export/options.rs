//! The command line of `decree export`.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ArgGroup;
use decree_sidecar::backup::Point;
use decree_wire::document::snapshots::{Provider, S3};
use http::{HeaderValue, Uri};

use super::seed::Seed;
use crate::util::object_name;
use crate::util::time::point;

// clap ignores `requires` if the required argument conflicts with another one, so these are listed as conflicts.
const SEEDS: [&str; 3] = ["from_files", "from_state", "from_requests"];
const LOCAL_SOURCES: [&str; 4] = ["state_dir", "from_files", "from_state", "from_requests"];

/// Write an engine's history, or an application's existing data, to a file
///
/// The export replaces the output file only once it is complete and verified. With `-o -`, check the exit
/// status. Temporary files go beside the output file, or else into `$TMPDIR`. See docs/how-to/backup.md.
///
/// On a cluster, writes continue during the export:
///
/// - It reads through the agent that has processed the most, preferring an active and ready one. A halted agent
///   works too.
/// - It retries for 60 seconds while the sidecar is unavailable, and fails if the transfer stalls for 120
///   seconds.
/// - With `spec.readOnly` and without `--until`, it first waits up to 120 seconds for the condition `ReadOnly`.
/// - With `spec.events`, it waits up to 15 seconds for pending events, and records which were emitted. An
///   export from `--bucket` lacks that record, so a new engine emits the events of its commands again.
/// - It stores the classes and the upstreams' names for local runs, without `authorize` and `deliverHeaders`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("source").required(true).arg("engine").args(LOCAL_SOURCES)))]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    /// The DecisionEngine's name
    #[arg(value_parser = object_name::name)]
    engine: Option<String>,
    /// The file to write, or - for standard output
    ///
    /// The file gets the mode 0600. Standard output must not be a terminal.
    #[arg(short, long, value_name = "FILE")]
    pub(super) output: PathBuf,
    /// The last position or time to include [default: the log's end]
    ///
    /// See docs/reference/cli-usage.md#times.
    #[arg(long, value_name = "POSITION|TIME", value_parser = point, conflicts_with_all = SEEDS)]
    pub(super) until: Option<Point>,
    /// Include the commands back to this point [default: back to the newest snapshots]
    ///
    /// It adds the earlier commands that are still kept, and `earliest` adds all of them. Omit it for a restore
    /// after a handover. See docs/how-to/backup.md#restore-after-a-handover.
    #[arg(long, value_name = "POSITION|TIME|earliest", value_parser = start, conflicts_with_all = SEEDS)]
    pub(super) since: Option<Point>,
    /// Read through this pod, such as one that reports LogConflict
    #[arg(long, conflicts_with = "bucket", conflicts_with_all = LOCAL_SOURCES)]
    pub(super) pod: Option<String>,
    /// Export from the state directory of a running or stopped `decree dev`
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Export a Raft engine from its bucket, without a cluster. Credentials come from the provider's variables,
    /// or an AWS profile
    ///
    /// This is the bucket in the engine's `snapshots`: `s3://BUCKET`, `az://ACCOUNT/CONTAINER` or `gs://BUCKET`, followed
    /// by any `/PREFIX`. Pass the engine's name and `-n` too. See docs/reference/cli-usage.md#aws-settings and
    /// docs/how-to/buckets.md#export-from-a-bucket.
    #[arg(long, value_name = "URL", value_parser = bucket, conflicts_with_all = LOCAL_SOURCES)]
    bucket: Option<S3>,
    /// The URL of the bucket's server [default: the provider's; for S3, first $AWS_ENDPOINT_URL or the profile's]
    #[arg(long, value_name = "URL", value_parser = endpoint, requires = "bucket", conflicts_with_all = LOCAL_SOURCES)]
    endpoint: Option<String>,
    /// The S3 bucket's region [default: $AWS_REGION, the profile's, or us-east-1]
    #[arg(long, requires = "bucket", conflicts_with_all = LOCAL_SOURCES)]
    region: Option<String>,
    /// Build the export from an application's files, for snapshot.volume
    ///
    /// Symbolic links stay links. A warning lists those that are absolute or leave the directory. To include
    /// their data, export a copy made with `cp -RLp`.
    #[arg(long, value_name = "DIR")]
    from_files: Option<PathBuf>,
    /// Build the export from an application's saved state, for snapshot.http
    ///
    /// The file is the body for the `load` path, and `-` is standard input. A compressed body stays compressed.
    #[arg(long, value_name = "FILE")]
    from_state: Option<PathBuf>,
    /// The content type of that state [default: application/json for a .json file, and otherwise none]
    #[arg(long, value_name = "TYPE", value_parser = content_type)]
    #[arg(conflicts_with_all = ["engine", "state_dir", "from_files", "from_requests"])]
    content_type: Option<String>,
    /// Build the export from requests in JSON Lines
    ///
    /// Every class receives them. See docs/reference/cli-usage.md#requests-in-json-lines.
    #[arg(long, value_name = "FILE")]
    from_requests: Option<PathBuf>,
    /// The class that gets the files or the state [default: the only one]
    #[arg(long, value_parser = object_name::name, conflicts_with_all = ["engine", "state_dir"])]
    pub(super) class: Option<String>,
}

pub(super) enum Source {
    Engine(String),
    /// The engine's name and its bucket.
    Bucket(String, Box<S3>),
    StateDir(PathBuf),
    Seed(Seed),
}

impl Options {
    pub(super) fn source(&self) -> Result<Source> {
        let is_s3 = self.bucket.as_ref().is_none_or(|bucket| bucket.provider() == Provider::S3);
        ensure!(is_s3 || self.region.is_none(), "--region applies only to a bucket in S3");
        let engine = self.engine.clone().map(|name| match self.bucket.clone() {
            Some(s3) => {
                let endpoint = self.endpoint.clone();
                let region = self.region.clone();
                Source::Bucket(name, Box::new(S3 { endpoint, region, ..s3 }))
            }
            None => Source::Engine(name),
        });
        let seed = (self.from_files.clone().map(Seed::Files))
            .or(self.from_state.clone().map(|path| Seed::State(path, self.content_type.clone())))
            .or(self.from_requests.clone().map(Seed::Requests));
        let local = self.state_dir.clone().map(Source::StateDir).or(seed.map(Source::Seed));
        engine.or(local).context("name an engine or another source")
    }
}

fn start(text: &str) -> Result<Point, String> {
    point(if text == "earliest" { "0" } else { text })
}

fn bucket(text: &str) -> Result<S3, &'static str> {
    const EXPECTED: &str =
        "expected s3://BUCKET, az://ACCOUNT/CONTAINER or gs://BUCKET, followed by any /PREFIX";
    let mut providers = Provider::ALL.iter();
    let (provider, path) = providers
        .find_map(|provider| Some((*provider, text.strip_prefix(provider.scheme())?)))
        .ok_or(EXPECTED)?;
    let segments: Vec<_> = path.split('/').collect();
    let name_segments = if provider == Provider::Azure { 2 } else { 1 };
    let (name, prefix) = segments.split_at_checked(name_segments).ok_or(EXPECTED)?;
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };
    let bucket = provider.qualify(&name.join("/"));
    let prefix = prefix.join("/").trim_matches('/').to_owned();
    name.iter().all(is_name).then_some(S3 { bucket, prefix, ..S3::default() }).ok_or(EXPECTED)
}

fn endpoint(text: &str) -> Result<String, &'static str> {
    let is_url = text.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    is_url.then(|| text.to_owned()).ok_or("expected http://HOST[:PORT] or https://HOST[:PORT]")
}

fn content_type(text: &str) -> Result<String, &'static str> {
    let is_type = text.contains('/') && text.is_ascii() && HeaderValue::from_str(text).is_ok();
    is_type.then(|| text.to_owned()).ok_or("expected a media type, such as application/json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_url_names_the_provider_the_bucket_and_the_prefix() {
        for (url, name, prefix) in [
            ("s3://b", "b", ""),
            ("s3://b/p/q/", "b", "p/q"),
            ("gs://b/p", "gs://b", "p"),
            ("az://account/container/p", "az://account/container", "p"),
        ] {
            let parsed = bucket(url).unwrap();
            assert_eq!((parsed.bucket.as_str(), parsed.prefix.as_str()), (name, prefix));
        }
        for url in ["b", "s3://", "az://account", "az://account/", "gs://a b", "https://b"] {
            assert!(bucket(url).is_err(), "{url}");
        }
    }
}
