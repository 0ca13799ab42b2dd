//! A fake API server that stores objects by path. It is just enough for the operator to lead and to reconcile.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};

#[derive(Clone)]
pub(super) struct ApiServer {
    pub(super) address: SocketAddr,
    objects: Arc<Mutex<BTreeMap<String, Value>>>,
}

impl ApiServer {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let server = Self { address: listener.local_addr()?, objects: Arc::default() };
        let serving = server.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = serving.clone();
                std::thread::spawn(move || server.serve(stream));
            }
        });
        Ok(server)
    }

    pub(super) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Value>> {
        self.objects.lock()
    }

    /// Serves one request and closes the connection.
    fn serve(&self, mut stream: TcpStream) -> Result<()> {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let (method, target) =
            head.first().and_then(|line| line.split_once(' ')).context("read a request")?;
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        if target.contains("watch=true") {
            // A watch reports nothing, and lasts until the client leaves.
            return Ok(reader.read_to_end(&mut body).map(drop)?);
        }
        let path = target.split(['?', ' ']).next().unwrap_or_default();
        let (status, body) = match self.respond(method, path, target.contains("limit="), &body) {
            Some(object) => ("200 OK", object),
            None => ("404 Not Found", json!({"status": "Failure", "reason": "NotFound", "code": 404})),
        };
        Ok(write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}")?)
    }

    fn respond(&self, method: &str, path: &str, is_list: bool, body: &[u8]) -> Option<Value> {
        let mut objects = self.objects();
        match method {
            "GET" if is_list => {
                let plural = path.rsplit('/').next();
                let listed = objects.iter().filter(|(path, _)| path.rsplit('/').nth(1) == plural);
                let items: Vec<&Value> = listed.map(|(_, object)| object).collect();
                Some(json!({"metadata": {"resourceVersion": "1"}, "items": items}))
            }
            "GET" => objects.get(path).cloned(),
            "POST" | "PUT" => {
                let object: Value = serde_json::from_slice(body).ok()?;
                let name = object["metadata"]["name"].as_str()?;
                let path = if method == "POST" { format!("{path}/{name}") } else { path.to_owned() };
                objects.insert(path, object.clone());
                Some(object)
            }
            _ => None,
        }
    }
}
