//! The AWS settings of `decree export --bucket`, against a server that denies every request.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, mpsc};

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::support::DECREE;
use crate::wait::output_of;

const CREDENTIALS: &str = "\u{feff}[default]\r\naws_access_key_id=DEFAULT\r\naws_secret_access_key=s\r\n\
    [work] ; temporary\n# aws_access_key_id = OLD\nAWS_ACCESS_KEY_ID = WORK # new\naws_secret_access_key = s\n\
    aws_session_token = dG9rZW4=\n";
const CONFIG: &str = "[profile work]\nregion = eu-west-3\ns3 =\n  region = nested\nca_bundle = ~/ca.pem\n\
    [profile admin]\nrole_arn = a\nsource_profile = work\n[profile bare]\nregion = us-west-2\n";

/// Returns the server's URL, its certificate, and the lines of the request heads that it receives.
fn serve() -> (String, String, mpsc::Receiver<String>) {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(decree_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key.into());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let mut stream =
                StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket.unwrap());
            let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
            for line in lines.take_while(|line| !line.is_empty()) {
                sender.send(line).unwrap();
            }
            let _ =
                stream.write_all(b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        }
    });
    (url, identity.cert.pem(), lines)
}

/// Runs an export with these `NAME=VALUE` variables. Returns the requests and the error.
fn export(variables: &str) -> (String, String) {
    let home = tempfile::tempdir().unwrap();
    let (url, ca, requests) = serve();
    fs::create_dir(home.path().join(".aws")).unwrap();
    for (name, text) in [(".aws/credentials", CREDENTIALS), (".aws/config", CONFIG), ("ca.pem", &ca)] {
        fs::write(home.path().join(name), text).unwrap();
    }
    let output = output_of(
        Command::new(DECREE)
            .args(["export", "policy", "-n", "shop", "--bucket=s3://b", "--endpoint", &url, "-o", "out"])
            .current_dir(&home)
            .env_clear()
            .env("HOME", home.path())
            .envs([("AWS_METADATA_ENDPOINT", &url), ("AWS_ENDPOINT_URL_STS", &url)])
            .env("AWS_CA_BUNDLE", "ca.pem")
            .envs(variables.split(' ').filter_map(|pair| pair.split_once('='))),
    );
    (requests.try_iter().collect::<Vec<_>>().join("\n"), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn variables_come_before_the_profile_and_instance_metadata_comes_last() {
    for (variables, expected) in [
        ("", &["Credential=DEFAULT/", "/us-east-1/"][..]),
        ("AWS_PROFILE=work AWS_CA_BUNDLE=", &["Credential=WORK/", "/eu-west-3/", "token: dG9rZW4="]),
        ("AWS_PROFILE=work AWS_REGION=eu-north-1", &["Credential=WORK/", "/eu-north-1/"]),
        ("AWS_PROFILE=admin AWS_ACCESS_KEY_ID=OWN AWS_SECRET_ACCESS_KEY=s", &["Credential=OWN/"]),
        ("AWS_PROFILE=bare AWS_EC2_METADATA_DISABLED=false", &["PUT /latest/api/token"]),
    ] {
        let (requests, error) = export(variables);
        assert!(expected.iter().all(|part| requests.contains(part)), "{variables}: {requests}\n{error}");
    }
}

#[test]
fn a_setting_that_cannot_be_followed_is_named_before_any_request() {
    for (variables, expected) in [
        ("AWS_PROFILE=wrok", "profile wrok is in neither"),
        ("AWS_PROFILE=admin", "export-credentials --profile admin"),
        ("AWS_PROFILE=work AWS_SESSION_TOKEN=t AWS_CA_BUNDLE=missing", "cannot use missing"),
        ("AWS_PROFILE=default AWS_SESSION_TOKEN=t", "AWS_SESSION_TOKEN does not belong"),
        ("AWS_SHARED_CREDENTIALS_FILE=missing AWS_EC2_METADATA_DISABLED=True", "no AWS credentials"),
        ("AWS_CA_BUNDLE=.aws/config", "no PEM certificate"),
        ("AWS_CA_BUNDLE=", "certificate"),
    ] {
        let (requests, error) = export(variables);
        assert!(requests.is_empty() && error.contains(expected), "{variables}: {requests}\n{error}");
    }
}
