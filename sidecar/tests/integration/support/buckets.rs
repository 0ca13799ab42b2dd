//! Real servers for buckets. `DECREE_SEAWEEDFS` names the program `weed`, and `DECREE_AZURITE` the `node_modules`
//! with Azurite.

pub(crate) mod gcs;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use decree_wire::document::Tls;
use decree_wire::document::snapshots::S3;
use tempfile::TempDir;

use super::authority::Authority;
use super::cloud::Cloud;
use crate::wait::until;

/// The ID and the secret of the access key for S3.
pub(crate) const S3_KEY: (&str, &str) = ("decree", "open/sesame");
pub(crate) const AZURE_KEY: &str = "b3BlbiBzZXNhbWU=";
/// Allows everything in the account until 2120.
const AZURE_SAS: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&se=2120-01-01&sig=HUjVJOQOFcVa7%2BIt1coOc3llQPgLafd62PkVUFQA2%2BE%3D";
/// The same for the container alone. Azurite accepts a batch of deletions only with this kind.
pub(crate) const AZURE_CONTAINER_SAS: &str =
    "sv=2020-04-08&sr=c&sp=racwdl&se=2120-01-01&sig=FXogcCyXoqyTfbhxadfgzU5hA3IKpeTJCsesgU%2FVkr8%3D";
const SEAWEEDFS_URL: &str = "http://127.0.0.1:8333";

/// A server with an empty bucket called `snapshots`. Killed on drop.
pub(crate) struct BucketServer {
    /// Has no credential, and its CA is the file `bucket-ca.crt`.
    pub(crate) bucket: S3,
    pub(crate) ca: Option<String>,
    /// The bucket's URL for uploads, with `{}` in place of the key.
    upload_url: String,
    folder: TempDir,
    child: Child,
}

impl Drop for BucketServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let output = fs::read_to_string(self.folder.path().join("output")).unwrap_or_default();
            println!("the bucket's server ended with:");
            let lines: Vec<_> = output.lines().collect();
            println!("{}", lines[lines.len().saturating_sub(30)..].join("\n"));
        }
    }
}

impl BucketServer {
    /// Without a `key`, it accepts unsigned requests.
    pub(crate) fn seaweedfs(_: &Cloud, key: Option<(&str, &str)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(part("DECREE_SEAWEEDFS"));
        command.args([
            "server",
            "-s3",
            "-ip=127.0.0.1",
            "-master.raftHashicorp",
            "-master.electionTimeout=1s",
        ]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=100"]);
        command.args(["-s3.port.iceberg=0", "-dir"]).arg(folder.path());
        if let Some((id, secret)) = key {
            command.env("AWS_ACCESS_KEY_ID", id).env("AWS_SECRET_ACCESS_KEY", secret);
        } else {
            let anonymous =
                r#"{"identities": [{"name": "anonymous", "actions": ["Admin", "Read", "Write", "List"]}]}"#;
            fs::write(folder.path().join("identities.json"), anonymous).unwrap();
            command.arg("-s3.config=identities.json");
        }
        let server = Self {
            bucket: S3 { endpoint: Some(SEAWEEDFS_URL.into()), bucket: "snapshots".into(), ..S3::default() },
            ca: None,
            upload_url: "http://127.0.0.1:8888/buckets/snapshots/{}".into(),
            child: spawn(&mut command, folder.path()),
            folder,
        };
        until("the S3 server listens", || std::net::TcpStream::connect("127.0.0.1:8333").is_ok());
        until("the bucket exists", || server.curl(&["-XPOST", "http://127.0.0.1:8888/buckets/snapshots/"]));
        // The server allocates its volumes at the first write, which can time out on a busy machine.
        server.upload("first", &[0; 4096]);
        server
    }

    /// Uses TLS, without which Azurite accepts no token.
    pub(crate) fn azurite(_: &Cloud) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new("azurite");
        let (certificate, key) = authority.sign_host("localhost");
        for (name, text) in
            [("ca.pem", &authority.certificate), ("cert.pem", &certificate), ("key.pem", &key)]
        {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let mut command = Command::new("node");
        command.arg(part("DECREE_AZURITE").join("azurite/dist/src/blob/main.js"));
        command.args(["--disableTelemetry", "--inMemoryPersistence", "--oauth", "basic"]);
        command.args(["--cert", "cert.pem", "--key", "key.pem"]);
        command.env("AZURITE_ACCOUNTS", format!("shop:{AZURE_KEY}"));
        let endpoint = "https://localhost:10000/shop";
        let server = Self {
            bucket: S3 {
                endpoint: Some(endpoint.into()),
                bucket: "az://shop/snapshots".into(),
                tls: Some(Tls { ca: Some("bucket-ca.crt".into()), client: None }),
                ..S3::default()
            },
            ca: Some(authority.certificate),
            upload_url: format!("{endpoint}/snapshots/{{}}?{AZURE_SAS}"),
            child: spawn(&mut command, folder.path()),
            folder,
        };
        let create = format!("{endpoint}/snapshots?restype=container&{AZURE_SAS}");
        until("the container exists", || server.curl(&["-XPUT", &create]));
        server
    }

    pub(crate) fn upload(&self, key: &str, content: &[u8]) {
        fs::write(self.folder.path().join("upload"), content).unwrap();
        let url = self.upload_url.replace("{}", key);
        until("the upload", || self.curl(&["-H", "x-ms-blob-type: BlockBlob", "-T", "upload", &url]));
    }

    fn curl(&self, arguments: &[&str]) -> bool {
        let mut command = Command::new("curl");
        command.args(["--silent", "--fail", "--max-time", "20"]).args(arguments);
        if self.ca.is_some() {
            command.args(["--cacert", "ca.pem"]);
        }
        command.current_dir(self.folder.path()).output().unwrap().status.success()
    }
}

fn part(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} is not set; use cargo verify")).into()
}

fn spawn(command: &mut Command, folder: &Path) -> Child {
    let output = File::create(folder.join("output")).unwrap();
    command.current_dir(folder).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap()
}
