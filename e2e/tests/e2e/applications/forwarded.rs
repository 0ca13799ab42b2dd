//! Behind an ingress, uvicorn and gunicorn believe its headers once they trust 127.0.0.6, as the manual says.

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::{send, start};

const PROGRAM: &str = r#"
def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [environ["wsgi.url_scheme"].encode()]

async def asgi(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": f"{scope['scheme']} {scope['client'][0]}".encode()})
"#;
const UVICORN: &str = "uvicorn --lifespan=off --port={port} origin:asgi";
const GUNICORN: &str = "gunicorn --no-control-socket --bind=127.0.0.1:{port} origin:wsgi";

#[test]
#[ignore = "needs Python servers: cargo verify --full"]
fn a_server_that_trusts_the_sidecar_and_the_ingress_sees_the_client_and_its_scheme() -> Result<()> {
    let python = Parts::locate()?.ensure_python_hook_tools(&Progress::new())?.display().to_string();
    // The test is the ingress, on 127.0.0.1.
    for (server, trusted, expected) in [
        (UVICORN, "127.0.0.6,127.0.0.1", "https 203.0.113.7"),
        (UVICORN, "127.0.0.1", "http 127.0.0.6"),
        (GUNICORN, "127.0.0.6,127.0.0.1", "https"),
        (GUNICORN, "127.0.0.1", "http"),
    ] {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("origin.py"), PROGRAM)?;
        let script = format!(
            "cd '{}' && FORWARDED_ALLOW_IPS={trusted} exec '{python}' -m {server}",
            directory.path().display()
        );
        let session =
            start(directory.path(), &["--agents=1", "--deterministic=python", "--", "sh", "-c", &script])?;
        for method in ["GET", "POST"] {
            let headers = [("x-forwarded-for", "203.0.113.7"), ("x-forwarded-proto", "https")];
            let reply = send(&session.url, method, "/", &headers, "")?;
            ensure!(reply.body == expected, "{server} trusts {trusted}, and {method} gets {reply:?}");
        }
    }
    Ok(())
}
