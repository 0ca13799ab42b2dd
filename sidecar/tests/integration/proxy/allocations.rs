//! Keeps a request's allocations within a budget, about a fifth above what they are. `--nocapture` shows them.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use axum::Router;
use http::StatusCode;
use serde_json::json;

use super::fixture::Proxied;
use crate::support::process::compile_library;

const REQUESTS: usize = 200;

#[derive(Clone, Copy, Debug)]
struct Usage {
    allocations: u64,
    bytes: u64,
}

fn read_usage(file: &Path) -> Usage {
    let counts = fs::read(file).unwrap();
    let (numbers, _) = counts.as_chunks();
    Usage { allocations: u64::from_ne_bytes(numbers[0]), bytes: u64::from_ne_bytes(numbers[1]) }
}

/// Returns whether the request became a command.
fn post(connection: &mut BufReader<TcpStream>, path: &str) -> bool {
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: shop\r\ncontent-type: text/plain\r\ncontent-length: 200\r\n\r\n"
    );
    connection.get_mut().write_all((head + &"x".repeat(200)).as_bytes()).unwrap();
    let response: Vec<_> =
        connection.lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    assert_eq!(response[0], "HTTP/1.1 204 No Content");
    response.iter().any(|line| line.starts_with("decree-position"))
}

/// The lower quartile. Timers and new connections add to some requests, and to more of them on a busy machine.
fn typical(values: impl Iterator<Item = u64>) -> u64 {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    values[values.len() / 4]
}

fn usage_per_request(counts: &Path, mut request: impl FnMut()) -> Usage {
    let mut totals = Vec::new();
    for _ in 0..REQUESTS {
        request();
        totals.push(read_usage(counts));
    }
    Usage {
        allocations: typical(totals.windows(2).map(|pair| pair[1].allocations - pair[0].allocations)),
        bytes: typical(totals.windows(2).map(|pair| pair[1].bytes - pair[0].bytes)),
    }
}

#[test]
fn a_write_and_a_read_stay_within_their_allocation_budgets() {
    let folder = tempfile::tempdir().unwrap();
    let library = compile_library(folder.path(), include_str!("count_allocations.c"));
    let counts = folder.path().join("counts");
    fs::write(&counts, [0; 16]).unwrap();
    let application = Router::new().fallback(async |_body: String| StatusCode::NO_CONTENT);
    let proxied = Proxied::start_with(
        application,
        &json!({"passThrough": [{"methods": ["POST"], "pathPrefix": "/r"}]}),
        |member| {
            member.environment.push(("LD_PRELOAD", library.display().to_string()));
            member.environment.push(("ALLOCATION_COUNTS", counts.display().to_string()));
        },
    );
    let stream = TcpStream::connect(proxied.member().proxy()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut connection = BufReader::new(stream);

    let write = usage_per_request(&counts, || assert!(post(&mut connection, "/w")));
    let read = usage_per_request(&counts, || assert!(!post(&mut connection, "/r")));

    println!("write: {write:?}, read: {read:?}");
    assert!((1..=215).contains(&write.allocations) && write.bytes <= 88 << 10, "{write:?}");
    assert!((1..=38).contains(&read.allocations) && read.bytes <= 48 << 10, "{read:?}");
}
