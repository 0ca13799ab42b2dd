//! The web page of `decree dev`, without a browser. `e2e/browser/` has the tests that need one.

use crate::support::{client, example, page_url, start};

#[test]
fn every_view_is_served_and_shows_a_command_only_as_text() {
    let directory = tempfile::tempdir().unwrap();
    let session = start(
        directory.path(),
        &["--replicate=POST /", "--agents=1", "--store-header=Authorization", &example("credit")],
    );
    let request = client().post(format!("{}/a&b", session.url)).header("Idempotency-Key", "first");
    let request = request.header("User-Agent", "<img header>").header("Authorization", "Bearer hunter2");
    request.send("<img body>\x1b[2J").unwrap();

    let status = session.settled().unwrap()[0].0.status().unwrap();
    let base = page_url(&session);
    let engine = status["engine"].as_str().unwrap();
    for (view, query, status, expected) in [
        ("", "", 200, "1 of 1"),
        ("engine", "", 200, "Leader"),
        ("commands", "", 200, "POST /a&amp;b"),
        ("commands", "path=%22%3E%3Cimg", 200, "No matching commands"),
        ("commands", "status=fine", 400, "Invalid filter"),
        ("command", "search=first", 200, r"&lt;img body&gt;\u{1b}[2J"),
        ("command", "id=first", 200, "&lt;img header&gt;"),
        ("command", "search=%3Cimg", 404, "No such command"),
        ("divergence", "", 200, "No divergence is known"),
        ("events", "", 200, "No subscriptions"),
        ("commands", "from=0", 200, "POST /a&amp;b"),
        ("other", "", 404, "No such page"),
    ] {
        let mut response = client().get(format!("{base}{view}?engine={engine}&{query}")).call().unwrap();
        let page = response.body_mut().read_to_string().unwrap();
        assert!(response.status().as_u16() == status && page.contains(expected), "{view}?{query}: {page}");
        assert!(!["<img", "\x1b", "hunter2"].iter().any(|text| page.contains(text)), "{page}");
    }
}
