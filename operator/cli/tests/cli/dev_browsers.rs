//! What a browser meets in `decree dev`: the cookie for its last write, and the hints for a login that fails.

use ureq::Body;
use ureq::http::Response;

use crate::session::Session;
use crate::support::{ENGINE, client, start, write_manifest};
use crate::wait::wait_output;

const LOGINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/logins.py");

/// The response's cookies, as a browser sends them back.
fn cookies(response: &Response<Body>) -> String {
    let values = response.headers().get_all("set-cookie").iter().map(|value| value.to_str().unwrap());
    values.map(|value| value.split(';').next().unwrap()).collect::<Vec<_>>().join("; ")
}

/// Gets the login form, and posts it.
fn log_in(session: &Session) -> Response<Body> {
    let url = format!("{}/login", session.url);
    let form = client().get(&url).call().unwrap();
    client().post(&url).header("cookie", cookies(&form)).send_empty().unwrap()
}

#[test]
fn a_failed_csrf_check_advises_storing_the_cookie() {
    let directory = tempfile::tempdir().unwrap();
    let without_token = ENGINE.replacen("      rules:", "      readYourWrites: false\n      rules:", 1);
    let manifest = write_manifest(directory.path(), &without_token);
    let session = start(directory.path(), &[&manifest, "--agents=1", "python3", LOGINS]);
    let response = log_in(&session);
    assert_eq!(response.status(), 400);
    assert_eq!(cookies(&response), "", "the manifest turns the token off");
    wait_output(&session, "|   --store-header Cookie\n");
}

#[test]
fn a_session_from_a_read_is_named_and_the_advised_rule_repairs_the_login() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--replicate=POST /", "--store-header=Cookie"];
    let program = ["python3", LOGINS];
    let session = start(directory.path(), &[flags, program].concat());
    log_in(&session);
    wait_output(&session, "The read GET /login set the cookie id in agent-");
    wait_output(&session, "|   --replicate 'GET /login' --reset\n");
    assert!(!session.output().contains("private"), "{}", session.output());
    drop(session);

    let session = start(directory.path(), &[flags, ["--replicate=GET /login", "--reset"], program].concat());
    // The application accepts only its own cookie, so Decree's must have been removed.
    let response = log_in(&session);
    assert_eq!(response.status(), 200);
    assert!(cookies(&response).starts_with("decree-last-write-"), "{response:?}");
}
