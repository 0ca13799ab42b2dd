//! The model and the webhook. They run in the test's process, where no incident affects them.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use decree_e2e::cluster::SWITCH;
use hyper::http::request::Parts;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::chats;
use crate::serial::server::{self, Handler};

const MODEL_TIME: Duration = Duration::from_millis(100);
const TOKEN_INTERVAL: Duration = Duration::from_millis(30);
/// What a streamed answer has after its score.
pub(super) const TOKENS: [&str; 5] = ["this", "payment", "looks", "quite", "ordinary"];

pub(super) struct Services {
    pub(super) url: String,
    pub(super) received: Arc<Received>,
    _runtime: Runtime,
}

#[derive(Default)]
pub(super) struct Received {
    /// The payment's ID in each call to the model. The call's index is its score, so no two scores are equal.
    pub(super) calls: Mutex<Vec<String>>,
    /// The idempotency key and the body of each request to the webhook.
    pub(super) events: Mutex<Vec<(String, String)>>,
    pub(super) chats: chats::Model,
}

impl Services {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind((SWITCH, 0))?;
        let url = format!("http://{}", listener.local_addr()?);
        let received = Arc::new(Received::default());
        Ok(Self { url, _runtime: server::start(listener, Arc::clone(&received))?, received })
    }
}

impl Received {
    fn score(&self, id: &str) -> String {
        std::thread::sleep(MODEL_TIME);
        let mut calls = self.calls.lock();
        calls.push(id.to_owned());
        (calls.len() - 1).to_string()
    }
}

impl Handler for Received {
    fn stream(&self, head: &Parts, body: &str, send: &dyn Fn(&str)) -> Result<()> {
        if head.uri.path() == chats::MODEL_PATH {
            self.chats.answer(body, send);
            return Ok(());
        }
        send(&self.score(body));
        for token in TOKENS {
            std::thread::sleep(TOKEN_INTERVAL);
            send(token);
        }
        Ok(())
    }

    fn handle(&self, head: &Parts, body: &str) -> Result<(u16, String)> {
        match head.uri.path() {
            "/score" => Ok((200, self.score(body))),
            "/events" => {
                let key = head.headers.get("idempotency-key").context("find the key")?.to_str()?;
                self.events.lock().push((key.to_owned(), body.to_owned()));
                Ok((200, String::new()))
            }
            path => bail!("no route for {path}"),
        }
    }
}
