//! A pod in a cloud: a network without a route out, in which a mock serves every token and metadata endpoint.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::web::Server;

/// The access token that the pod's identity gets from Google.
pub(crate) const GOOGLE_TOKEN: &str = "google-token";
const PORT: u16 = 7000;
const TOKEN_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/support/pod_token");
const POD_TOKEN: &str = include_str!("pod_token");
/// Set in the process that runs inside the namespace.
const INSIDE: &str = "DECREE_TEST_ISOLATED";

/// The workload identities of all three clouds. The metadata services that clients fall back to are the mock too.
pub(crate) fn environment() -> Vec<(&'static str, String)> {
    let host = format!("127.0.0.1:{PORT}");
    vec![
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/policy".into()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", TOKEN_FILE.into()),
        ("AWS_ENDPOINT_URL_STS", format!("http://{host}/sts")),
        ("AWS_METADATA_ENDPOINT", format!("http://{host}/unexpected")),
        ("AZURE_CLIENT_ID", "policy".into()),
        ("AZURE_TENANT_ID", "tenant".into()),
        ("AZURE_FEDERATED_TOKEN_FILE", TOKEN_FILE.into()),
        ("AZURE_AUTHORITY_HOST", format!("http://{host}/")),
        ("IDENTITY_ENDPOINT", format!("http://{host}/unexpected")),
        ("GCE_METADATA_HOST", host.clone()),
        ("GCE_METADATA_IP", host),
    ]
}

/// The mock. It exists only inside the namespace, so a function that takes it can use fixed ports.
pub(crate) struct Cloud {
    requests: Arc<Mutex<usize>>,
}

impl Cloud {
    /// Runs the current test again in a new network namespace with [`environment`], and there calls `test`.
    pub(crate) fn run(test: impl FnOnce(&Self)) {
        if std::env::var_os(INSIDE).is_none() {
            return run_inside();
        }
        let routes = std::fs::read_to_string("/proc/net/route").unwrap();
        assert!(routes.lines().count() <= 1, "the network has a route out:\n{routes}");
        let requests = Arc::default();
        let _server = Server::at(PORT, Router::new().fallback(issue).with_state(Arc::clone(&requests)));
        test(&Self { requests });
    }

    /// The number of requests for credentials so far.
    pub(crate) fn requests(&self) -> usize {
        *self.requests.lock()
    }
}

fn run_inside() {
    let _cpu = super::cpu::reserve();
    let mut command = Command::new("unshare");
    command.arg("--net");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command
        .args(["sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().unwrap());
    command.args(["--exact", std::thread::current().name().unwrap(), "--ignored"]);
    let inherited = std::env::vars().filter(|(name, _)| name == "PATH" || name.starts_with("DECREE_"));
    let output = command.env_clear().envs(inherited).envs(environment()).env(INSIDE, "1").output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

async fn issue(
    State(requests): State<Arc<Mutex<usize>>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    *requests.lock() += 1;
    let form = format!("{}&{body}", uri.query().unwrap_or_default());
    let form: BTreeMap<_, _> = url::form_urlencoded::parse(form.as_bytes()).into_owned().collect();
    let has_pod_token = |name: &str| form.get(name).is_some_and(|token| token == POD_TOKEN);
    let response = match uri.path() {
        "/sts" if has_pod_token("WebIdentityToken") => "<AssumeRoleWithWebIdentityResponse>\
            <AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>TEMPORARY</AccessKeyId>\
            <SecretAccessKey>secret</SecretAccessKey><SessionToken>session</SessionToken>\
            <Expiration>2120-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
            </AssumeRoleWithWebIdentityResponse>"
            .to_owned(),
        "/tenant/oauth2/v2.0/token" if has_pod_token("client_assertion") => granted(&entra_token()),
        "/computeMetadata/v1/instance/service-accounts/default/token"
            if headers.contains_key("metadata-flavor") =>
        {
            granted(GOOGLE_TOKEN)
        }
        _ => return (StatusCode::BAD_REQUEST, format!("unexpected request for {uri}")),
    };
    (StatusCode::OK, response)
}

fn granted(token: &str) -> String {
    json!({"access_token": token, "expires_in": 3600}).to_string()
}

/// Azurite checks a token's claims, but not its signature.
fn entra_token() -> String {
    let claims = json!({
        "iss": "https://sts.windows.net/tenant/",
        "aud": "https://storage.azure.com",
        "iat": 1,
        "nbf": 1,
        "exp": u32::MAX,
    });
    let encoded = |part: Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    format!("{}.{}.c2ln", encoded(json!({"alg": "RS256", "typ": "JWT"})), encoded(claims))
}
