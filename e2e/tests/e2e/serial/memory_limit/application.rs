//! The application, which makes one recorded call in each command, and the model that it calls.
//!
//! The application does not deduplicate, so a command that is applied twice leaves two entries.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_wire::pod::port;
use hyper::Method;
use hyper::http::request::Parts;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use signal_hook::consts::SIGTERM;

use super::traffic::{Command, Part};
use crate::serial::server::{self, Handler};

pub(super) const PORT: u16 = 8000;
/// Set only in the application's container.
pub(super) const APPLICATION_VARIABLE: &str = "DOCUMENTS_APPLICATION";
/// Long enough for the calls of a wave to overlap.
const MODEL_TIME: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// An answer begins with the call's number, in place of this many bytes of its content.
const NUMBER_DIGITS: usize = 8;

/// The applied commands of each key.
pub(super) type State = BTreeMap<usize, Vec<Entry>>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) id: usize,
    /// The number of the model's call, which differs if a replica repeats the call.
    pub(super) result: Result<u32, String>,
}

struct Application {
    model: Client,
    state: Mutex<State>,
}

#[test]
#[ignore = "the application in the pods of this module's test"]
fn child_application() -> Result<()> {
    if std::env::var_os(APPLICATION_VARIABLE).is_none() {
        return Ok(());
    }
    // A container's first process ignores the signal unless it has a handler.
    signal_hook::flag::register_conditional_shutdown(SIGTERM, 0, AtomicBool::new(true).into())?;
    let model =
        Client::with_timeout(format!("http://127.0.0.1:{}/v1/upstreams/model", port::API), CALL_TIMEOUT);
    let application = Application { model, state: Mutex::default() };
    let runtime = server::start(TcpListener::bind(("0.0.0.0", PORT))?, Arc::new(application))?;
    runtime.block_on(std::future::pending())
}

impl Application {
    /// Returns the number of the model's call.
    fn apply(&self, command: &Command, head: &Parts, body: &str) -> Result<u32> {
        ensure!(body == command.content(Part::Body), "the body has changed");
        let position = head.headers.get("decree-position").context("find the position")?.to_str()?;
        let reply = self.model.send(&Request {
            method: "POST",
            path: command.path(),
            id: None,
            headers: vec![("decree-command", position.to_owned())],
            body: command.content(Part::Prompt).into(),
        })?;
        ensure!(reply.status == 200, "the call got {}: {}", reply.status, reply.body);
        let (number, rest) = reply.body.split_at_checked(NUMBER_DIGITS).context("find the call's number")?;
        ensure!(rest == &command.content(Part::Answer)[NUMBER_DIGITS..], "the answer has changed");
        Ok(number.parse()?)
    }
}

impl Handler for Application {
    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
        if head.method != Method::POST {
            return Ok((200, serde_json::to_string(&*self.state.lock())?));
        }
        let command = Command::of_path(head.uri.path())?;
        let result = self.apply(&command, head, body).map_err(|error| format!("{error:#}"));
        let response = match &result {
            Ok(_) => (200, command.content(Part::Response).into()),
            Err(error) => (424, error.clone()),
        };
        self.state.lock().entry(command.key).or_default().push(Entry { id: command.id, result });
        Ok(response)
    }
}

/// Runs in the test's process.
#[derive(Default)]
pub(super) struct Model {
    calls: AtomicU32,
}

impl Handler for Model {
    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
        let command = Command::of_path(head.uri.path())?;
        ensure!(body == command.content(Part::Prompt), "the prompt has changed");
        std::thread::sleep(MODEL_TIME);
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        Ok((200, format!("{number:0NUMBER_DIGITS$}{}", &command.content(Part::Answer)[NUMBER_DIGITS..])))
    }
}
