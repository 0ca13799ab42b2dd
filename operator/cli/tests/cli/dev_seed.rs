//! The values that an application draws at start-up belong to its log.

use std::collections::BTreeSet;

use crate::session::Session;
use crate::support::{assert_succeeds, start, take_snapshot, write_manifest};

/// It draws before it listens, so it cannot load a snapshot before it has the seed.
const PROGRAM: &str = "
import http.server, json, os, random
code = json.dumps([random.random(), os.environ['TMPDIR']]).encode()
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get('Content-Length', 0)))
        body = code if self.path == '/code' else b'0'
        self.send_response(200); self.send_header('Content-Length', len(body)); self.end_headers(); self.wfile.write(body)
    do_POST = do_PUT = do_GET
http.server.HTTPServer(('127.0.0.1', int(os.environ['PORT'])), App).serve_forever()
";
const MANIFEST: &str = "
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: codes}
spec:
  consensusGroup: {name: codes}
  snapshots: {}
  agents:
  - class: app
    app: {port: 8000, deterministic: {runtime: Python}}
    replicate: {}
    snapshot: {http: {save: /state, load: /state}}
";

/// The value that all copies have drawn. Also checks that each has its own `TMPDIR`.
fn code(session: &Session) -> String {
    let drawn: Vec<_> =
        session.settled().unwrap().iter().map(|(agent, _)| agent.get("/code").unwrap()).collect();
    let distinct =
        |field: usize| BTreeSet::from_iter(drawn.iter().map(|values| values[field].to_string())).len();
    assert_eq!([distinct(0), distinct(1)], [1, 3], "{drawn:?}");
    drawn[0][0].to_string()
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn the_seed_outlasts_restarts_new_settings_and_an_import_but_a_new_log_has_another() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let manifest = write_manifest(directory, MANIFEST);
    let run = |flags: &[&str]| start(directory, &[flags, &["--", "python3", "-c", PROGRAM]].concat());
    let first = code(&run(&[&manifest]));

    write_manifest(directory, &MANIFEST.replace("port: 8000", "port: 8000, maxAttempts: 5"));
    let session = run(&[&manifest]);
    session.write("POST", "/orders", "1", "").unwrap();
    assert_eq!(code(&session), first);
    take_snapshot(&session);
    assert_succeeds(directory, &["export", "--state-dir=state", "-o=codes.decree"]);
    drop(session);
    assert_eq!(code(&run(&[&manifest])), first);

    assert_eq!(code(&run(&["--reset", "--from=codes.decree"])), first);
    assert_ne!(code(&run(&["--reset", &manifest])), first);
}
