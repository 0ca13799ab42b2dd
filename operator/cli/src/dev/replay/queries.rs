//! Sends reads directly to the baseline and the program, and compares the responses.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use decree_wire::command::Command;
use decree_wire::document::backtest::CommandOutcome;
use decree_wire::position::Position;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::report::{Origin, Report};
use super::subject::Subject;
use crate::render::compare::response::Response;
use crate::util::input::Input;
use crate::util::requests;

const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Finds a mistake in the file before the replay begins.
pub(super) fn open(path: &Path) -> Result<Input> {
    let file = Input::new(path)?;
    let queries = requests::read(&file)?.map(|query| query.and_then(|query| request(&query).map(|_| query)));
    let count = requests::check(&file, queries)?;
    ensure!(count > 0, "{} has no queries. Write one on each line, or leave out --queries.", file.name);
    Ok(file)
}

/// `subjects` are the baseline and the program. The first query without a response ends the comparison.
pub(super) async fn compare(
    file: &Input,
    subjects: [&Subject; 2],
    limit: Duration,
    report: &mut Report,
) -> Result<()> {
    let ignored = subjects[0].launch.settings.extensions.digest_ignore.concat();
    for query in requests::read(file)? {
        let query = query?;
        let request = request(&query)?;
        let description = CommandOutcome::new(Position(0), &query);
        report.queries += 1;
        let origin = Origin::Query(report.queries);
        let mut responses = [Response::default(), Response::default()];
        for (subject, response) in subjects.iter().zip(&mut responses) {
            let sent = timeout(limit, send(subject.agent.application, request.clone())).await;
            if let Some(failure) = subject.exceeded_calls() {
                report.add_failure(origin, &description, &subject.agent.name, &failure);
                return Ok(());
            }
            match sent.unwrap_or_else(|_| Err(anyhow!("timed out after {limit:?}"))) {
                Ok(received) => *response = Response { headers: Vec::new(), ..received }.without(&ignored),
                Err(error) => {
                    let failure = format!("did not respond ({error:#})");
                    report.add_failure(origin, &description, &subject.agent.name, &failure);
                    return Ok(());
                }
            }
        }
        report.compare(origin, &description, responses);
    }
    Ok(())
}

fn request(query: &Command) -> Result<Request<Bytes>> {
    let head = query.request.as_ref().context("a query needs a method and a path")?;
    let mut request = Request::builder().method(head.method.as_str()).uri(head.target.as_str());
    for (name, value) in &head.headers {
        request = request.header(name.as_str(), &value[..]);
    }
    let mut request = request.body(query.payload.clone())?;
    request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("localhost"));
    if let Some(content_type) = &query.content_type {
        request.headers_mut().entry(CONTENT_TYPE).or_insert(HeaderValue::from_str(content_type)?);
    }
    Ok(request)
}

async fn send(address: SocketAddr, request: Request<Bytes>) -> Result<Response> {
    let addresses = [address, (Ipv6Addr::LOCALHOST, address.port()).into()];
    let stream = TcpStream::connect(&addresses[..]).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let (head, body) = sender.send_request(request.map(Full::new)).await?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| anyhow!(error))?;
    Ok(Response::new(&head, &body.to_bytes()))
}
