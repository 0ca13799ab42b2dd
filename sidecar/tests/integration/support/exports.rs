//! Takes exports from running and stopped members, and reads them.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backup::{self, AgentDirs, Point, Request};
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use super::member::Member;
use crate::wait::until;

const TIMEOUT: Duration = Duration::from_secs(40);

/// Asks for all of the history up to `until`.
pub(crate) fn history(until: Option<Point>) -> Request {
    Request { since: Some(Point::Position(Position(0))), until, ..Request::default() }
}

/// Sends a request with a binary body, and returns the response's status and body.
pub(crate) fn exchange(to: SocketAddr, method: &str, path: &str, body: Bytes) -> (u16, Bytes) {
    let request = http::Request::builder().method(method).uri(path).header("host", "test");
    let request = request.body(Full::new(body)).unwrap();
    let exchange = async {
        let stream = TokioIo::new(TcpStream::connect(to).await.unwrap());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let response = sender.send_request(request).await.unwrap();
        (response.status().as_u16(), response.into_body().collect().await.unwrap().to_bytes())
    };
    Runtime::new().unwrap().block_on(async { tokio::time::timeout(TIMEOUT, exchange).await.unwrap() })
}

pub(crate) fn from_running(member: &Member, request: &Request) -> (u16, Bytes) {
    exchange(member.api(), "POST", "/v1/export", serde_json::to_vec(request).unwrap().into())
}

pub(crate) fn from_stopped(members: &[Member], request: Request) -> Result<Bytes, backup::Error> {
    let dirs = |member: &Member| AgentDirs::new(member.state().with_file_name("document"), member.state());
    let agents: Vec<_> = members.iter().map(dirs).collect();
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("export");
    let export = backup::export_from_agents(&agents, request, scratch.path(), File::create(&path).unwrap());
    Runtime::new().unwrap().block_on(export)?;
    Ok(fs::read(path).unwrap().into())
}

/// The position and ID of each command in a valid export, without retries.
pub(crate) fn commands(export: &[u8]) -> Vec<(Position, String)> {
    let mut commands: Vec<(Position, String)> = Vec::new();
    let inspected = backup::inspect(export, |entry| {
        if let Body::Command(command) = entry.body {
            commands.push((entry.position, command.id.unwrap()));
        }
    });
    inspected.unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(export)));
    commands.dedup_by_key(|(_, id)| id.clone());
    commands
}

/// The notes of this `kind` that the member's log has after its newest snapshot.
pub(crate) fn notes(member: &Member, kind: &str) -> Vec<serde_json::Value> {
    let mut notes = Vec::new();
    // An export fails while a command may still make calls.
    let _ = backup::inspect(&from_running(member, &Request::default()).1[..], |entry| {
        if let Body::Control(Control::Barrier(barrier)) = &entry.body
            && let Some((_, json)) = barrier.agent.split_once(' ')
            && let Ok(note) = serde_json::from_str::<serde_json::Value>(json)
        {
            notes.extend(note.get(kind).cloned());
        }
    });
    notes
}

/// Waits until a note of this `kind` reaches `position`.
pub(crate) fn until_noted(member: &Member, kind: &str, position: u64) {
    let reaches = |note: &serde_json::Value| note["last"].as_u64() >= Some(position);
    until(&format!("the {kind} is in the log"), || notes(member, kind).iter().any(reaches));
}

pub(crate) fn ids(export: &[u8]) -> Vec<String> {
    commands(export).into_iter().map(|(_, id)| id).collect()
}
