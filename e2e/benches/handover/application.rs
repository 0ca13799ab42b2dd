//! Benchmark application whose state is a string of bytes in memory.

use std::io::Read;

use anyhow::{Result, anyhow};
use decree_e2e::util::random::SeededRng;
use tiny_http::{Response, Server};

pub(crate) fn listen(port: u16) -> Result<Server> {
    Server::http(("127.0.0.1", port)).map_err(|error| anyhow!("listen on {port}: {error}"))
}

/// `/append/N` adds N incompressible bytes, `/snapshot` returns the state, and `/restore` appends its body. Every
/// response but the snapshot is the state's length.
pub(crate) fn serve(server: &Server) -> Result<()> {
    let mut state: Vec<u8> = Vec::new();
    for mut request in server.incoming_requests() {
        if request.url() == "/snapshot" {
            request.respond(Response::empty(200).with_data(state.as_slice(), Some(state.len())))?;
            continue;
        }
        if request.url() == "/restore" {
            Read::read_to_end(request.as_reader(), &mut state)?;
        } else if let Some(bytes) = request.url().strip_prefix("/append/") {
            let mut random = SeededRng::new(state.len() as u64);
            let words = std::iter::repeat_with(|| random.below(u64::MAX).to_le_bytes());
            state.extend(words.flatten().take(bytes.parse()?));
        }
        request.respond(Response::from_string(state.len().to_string()))?;
    }
    Ok(())
}
