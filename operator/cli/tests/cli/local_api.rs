//! `spec.restrictLocalApi` under `decree dev`: what the application can call, and that the commands still work.

use crate::session::Agent;
use crate::support::{ENGINE, assert_script, assert_spent, client, example, start};

const OPEN: &str = "  restrictLocalApi: false\n";
const ALWAYS_OPEN: [&str; 5] =
    ["GET status", "POST barrier", "GET counters/a", "PUT sets/a/b", "GET upstreams/a"];
const COMMANDS: [&str; 2] = ["GET commands/a", "POST commands"];
const DECISIONS: [&str; 1] = ["GET decisions"];
const NEVER_OPEN: [&str; 6] = [
    "POST export",
    "PUT import",
    "POST snapshots",
    "GET inspect/commands",
    "GET inspect/story",
    "GET inspect/responses/1",
];

/// The routes that do not respond with 401.
fn served(agent: &Agent, token: Option<&str>) -> Vec<&'static str> {
    let mut routes = [&ALWAYS_OPEN[..], &COMMANDS, &DECISIONS, &NEVER_OPEN].concat();
    routes.retain(|route| {
        let (method, path) = route.split_once(' ').unwrap();
        let mut request =
            ureq::http::Request::builder().method(method).uri(format!("http://{}/v1/{path}", agent.api));
        if let Some(token) = token {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        // The handler refuses a command of this type, so the log stays as it is.
        let request = request.header("Content-Type", "application/cloudevents+json");
        let response = match method {
            "GET" => client().run(request.body(()).unwrap()),
            _ => client().run(request.body("").unwrap()),
        };
        response.unwrap().status() != 401
    });
    routes
}

#[test]
fn each_class_gets_only_its_own_routes() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let directory = directory.path();
    let manifest = directory.join("engine.yaml");
    let writer = "  - {class: writer, app: {port: 8000}, apply: {path: /}}\n";
    let reader = "  - {class: reader, app: {port: 8000}, apply: {path: /}, localApi: [Decisions]}\n";
    std::fs::write(&manifest, format!("{ENGINE}{reader}{OPEN}")).unwrap();
    assert_script(directory, "decree validate -f engine.yaml", 1, "no effect with spec.restrictLocalApi");

    std::fs::write(&manifest, format!("{ENGINE}{writer}{reader}")).unwrap();
    let runs = ["credit", "writer", "reader"].map(|class| format!("--run={class}='{credit}'"));
    let session =
        start(directory, &["-f", manifest.to_str().unwrap(), "--agents=1", &runs[0], &runs[1], &runs[2]]);
    let agents = session.agents().unwrap();
    for (name, granted) in [("credit-0", &[][..]), ("writer-0", &COMMANDS[..]), ("reader-0", &DECISIONS[..])]
    {
        let agent = agents.iter().find(|agent| agent.name == name).unwrap();
        assert_eq!(agent.status().unwrap()["localApiRestricted"], true);
        for token in [None, Some("0123456789abcdef0123456789abcdef")] {
            assert_eq!(served(agent, token), [&ALWAYS_OPEN[..], granted].concat(), "{name}");
        }
        let status = |host| client().get(format!("http://{}/v1/status", agent.api)).header("Host", host);
        assert_eq!(status("shop.example").call().unwrap().status(), 403);
        assert_eq!(status("localhost:7070").call().unwrap().status(), 200);
        assert_eq!(
            status("shop.example").header("Authorization", &agent.authorization).call().unwrap().status(),
            200
        );
    }
}

#[test]
fn the_commands_find_the_token_and_an_export_keeps_the_restriction() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let directory = directory.path();
    let [manifest, export] = ["engine.yaml", "history.decree"].map(|name| directory.join(name));
    std::fs::write(&manifest, ENGINE).unwrap();
    let session = start(directory, &["-f", manifest.to_str().unwrap(), "--agents=1", &credit]);
    session.write("POST", "/payments/ann", "first", "100").unwrap();
    session.settled().unwrap();
    for script in [
        "decree log --state-dir=state",
        "decree explain --state-dir=state first",
        "decree export --state-dir=state -o=history.decree && decree log --export=history.decree",
    ] {
        assert_script(directory, script, 0, "/payments/ann");
    }
    drop(session);

    let session = start(directory, &["--reset", "--from", export.to_str().unwrap(), "--agents=1", &credit]);
    assert_spent(&session, 100);
    assert_eq!(served(&session.agents().unwrap()[0], None), ALWAYS_OPEN);
}

#[test]
fn every_route_is_open_on_request() {
    let directory = tempfile::tempdir().unwrap();
    let manifest = directory.path().join("engine.yaml");
    std::fs::write(&manifest, format!("{ENGINE}{OPEN}")).unwrap();
    let session =
        start(directory.path(), &["-f", manifest.to_str().unwrap(), "--agents=1", &example("credit")]);
    let all = [&ALWAYS_OPEN[..], &COMMANDS, &DECISIONS, &NEVER_OPEN].concat();
    assert_eq!(served(&session.agents().unwrap()[0], None), all);
}
