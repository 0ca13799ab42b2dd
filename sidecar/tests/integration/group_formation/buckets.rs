//! One suite for every provider of buckets and every kind of credential, against real servers.

use std::fs::{self, File};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use decree_sidecar::backup::{self, BucketAccess};
use decree_wire::document::snapshots::{AccessKey, S3, credential};
use decree_wire::member::Recover;
use serde_json::json;

use super::archive::{archived, shut_down};
use super::*;
use crate::support::buckets::gcs::{GcsFront, service_account_key};
use crate::support::buckets::{self, BucketServer};
use crate::support::cloud::{self, Cloud};

#[test]
#[ignore = "needs SeaweedFS, curl and a network namespace: cargo verify --full"]
fn s3_with_an_access_key() {
    Cloud::run(|cloud| {
        let server = BucketServer::seaweedfs(cloud, Some(buckets::S3_KEY));
        let (id, secret) = buckets::S3_KEY;
        Suite { cloud, server: &server, key: Some(key(id, secret)) }.run();
        let wrong = Suite { cloud, server: &server, key: Some(key(id, "wrong")) };
        wrong.assert_refused(&server.bucket, "SignatureDoesNotMatch (The request signature");
    });
}

#[test]
#[ignore = "needs npm, curl and a network namespace: cargo verify --full"]
fn azure_with_an_account_key() {
    Cloud::run(|cloud| {
        let server = BucketServer::azurite(cloud);
        let with =
            |secret| Suite { cloud, server: &server, key: Some(key(credential::AZURE_ACCOUNT_KEY, secret)) };
        with(buckets::AZURE_KEY).run();
        with("d3Jvbmc=")
            .assert_refused(&server.bucket, "InvalidAuthenticationInfo (Authentication information");
    });
}

#[test]
#[ignore = "needs npm, curl and a network namespace: cargo verify --full"]
fn azure_with_a_sas_token() {
    Cloud::run(|cloud| {
        let server = &BucketServer::azurite(cloud);
        let key = Some(key(credential::AZURE_SAS_TOKEN, buckets::AZURE_CONTAINER_SAS));
        Suite { cloud, server, key }.use_bucket();
    });
}

#[test]
#[ignore = "needs npm, curl and a network namespace: cargo verify --full"]
fn azure_with_workload_identity() {
    Cloud::run(|cloud| Suite { cloud, server: &BucketServer::azurite(cloud), key: None }.run());
}

#[test]
#[ignore = "needs SeaweedFS, curl and a network namespace: cargo verify --full"]
fn gcs_with_a_service_account_key() {
    Cloud::run(|cloud| {
        on_gcs(cloud, Some(key(credential::GCS_SERVICE_ACCOUNT_KEY, &service_account_key())));
    });
}

#[test]
#[ignore = "needs SeaweedFS, curl and a network namespace: cargo verify --full"]
fn gcs_with_workload_identity() {
    Cloud::run(|cloud| on_gcs(cloud, None));
}

fn on_gcs(cloud: &Cloud, key: Option<AccessKey>) {
    let mut server = BucketServer::seaweedfs(cloud, None);
    let front = GcsFront::start(&mut server);
    Suite { cloud, server: &server, key }.run();
    assert!(front.parts() >= 2, "the suite has no multipart upload");
}

fn key(id: &str, secret: &str) -> AccessKey {
    AccessKey { id: id.into(), secret: secret.into(), session_token: None }
}

/// A body that compresses to about 650 KiB. Fourteen exceed one part of an upload.
fn large_body() -> String {
    let mut bytes = vec![0; 650 << 10];
    getrandom::getrandom(&mut bytes).unwrap();
    BASE64_STANDARD.encode(bytes)
}

struct Suite<'a> {
    cloud: &'a Cloud,
    server: &'a BucketServer,
    /// Without it, the pod's identity applies.
    key: Option<AccessKey>,
}

impl Suite<'_> {
    /// The part that needs no other bucket.
    fn use_bucket(&self) {
        let mut group = Formation::of_one(|only| {
            let bucket = self.equip(only);
            only.reconfigure(|document| {
                let snapshots = document.features.snapshots.get_or_insert_default();
                snapshots.keep = 1;
                snapshots.s3 = Some(bucket);
            });
        });
        let bodies = write_and_prune(&group.members.all[0]);
        resume(&mut group, &bodies);
        let export = self.export(&self.server.bucket).unwrap();
        self.import(&export, &bodies);
    }

    fn run(&self) {
        self.use_bucket();
        // A group that took this for an empty bucket would start an empty log.
        let absent =
            S3 { bucket: format!("{}-absent", self.server.bucket.bucket), ..self.server.bucket.clone() };
        let is_azure = absent.bucket.starts_with("az://");
        self.assert_refused(&absent, if is_azure { "ContainerNotFound (" } else { "NoSuchBucket (" });
        assert_eq!(self.cloud.requests() > 0, self.key.is_none(), "a Secret replaces the pod's identity");
    }

    /// Gives a member the credentials, and returns the bucket for its configuration.
    fn equip(&self, member: &mut member::Member) -> S3 {
        member.environment.extend(cloud::environment());
        member.put("bucket-ca.crt", self.server.ca.as_deref().unwrap_or_default());
        member.put("bucket.json", &json!(self.key).to_string());
        S3 { access_key: self.key.as_ref().map(|_| "bucket.json".into()), ..self.server.bucket.clone() }
    }

    fn export(&self, bucket: &S3) -> Result<Vec<u8>, backup::Error> {
        let access = BucketAccess { key: self.key.clone(), ca: self.server.ca.clone() };
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("export");
        let out = File::create(&path).unwrap();
        let engine = member::settings().engine;
        let request = backup::Request::default();
        let export = backup::export_from_bucket(bucket, access, &engine, request, folder.path(), out);
        tokio::runtime::Runtime::new().unwrap().block_on(export)?;
        Ok(fs::read(path).unwrap())
    }

    fn import(&self, export: &[u8], bodies: &[String]) {
        self.server.upload("backups/policy.decree", export);
        let mut members = Members::fixed(1, Durability::Quorum, |document| {
            document.features.snapshots = Some(Default::default());
        });
        let object = S3 { prefix: "backups/policy.decree".into(), ..self.equip(&mut members.all[0]) };
        let first = backup::verify(export).unwrap().first_position;
        members.extend("import", json!({"firstPosition": first, "s3": object}));
        let members = members.running();
        until("the import is applied", || members.all[0].application.received() == bodies);
    }

    fn assert_refused(&self, bucket: &S3, expected: &str) {
        let error = self.export(bucket).map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// Takes snapshots until the first is deleted, and adds a command that only the log has. Returns all bodies.
fn write_and_prune(only: &member::Member) -> Vec<String> {
    let mut bodies: Vec<_> = (0..14).map(|_| large_body()).collect();
    for (number, body) in bodies.iter().enumerate() {
        only.commit(&format!("id-{number}"), body);
    }
    let take_snapshot = || {
        let position = only.call("POST", "/v1/snapshots", "").json()["position"].as_u64().unwrap();
        only.until_snapshot(position);
        only.status()["snapshots"]["kept"][0].as_u64().unwrap()
    };
    let first = take_snapshot();
    // A snapshot replaces an older one only once the log's archive has reached it.
    until("the first snapshot is deleted", || {
        let body = format!("small-{}", bodies.len());
        only.commit(&body, &body);
        bodies.push(body);
        take_snapshot() > first
    });
    only.commit("last", "last");
    bodies.push("last".into());
    bodies
}

/// Shuts the group down, and restores it on an empty disk, as the operator does.
fn resume(group: &mut Formation, bodies: &[String]) {
    shut_down(group);
    group.members.restart_applications();
    let archived = archived(group);
    assert!(archived.sealed, "the seal needs conditional writes");
    let parent = &archived.genesis;
    let log = Some((&parent.incarnation, archived.last.index));
    let genesis = parent.child(Incarnation("two".into()), group.id(0), log, Position(0));
    let response = group.post_until_open(0, path::RESTORE, &Recover { genesis, place: group.place(0) });
    assert_eq!(response.0, 200, "{response:?}");
    group.members.all[0].restart_after_exit();
    group.members.until_applied(&bodies.iter().map(String::as_str).collect::<Vec<_>>());
    let only = &mut group.members.all[0];
    assert!(only.status()["snapshots"]["restored"].is_number(), "the log was replayed");
    only.kill();
}
