//! An HTTP application that is unaware of Decree. It records and acknowledges each request body.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::ports::{free_port, listen};
use crate::wait::until;

/// Runs until it is stopped or the test process exits.
pub(crate) struct Application {
    port: u16,
    shared: Arc<Shared>,
    acceptor: JoinHandle<()>,
}

#[derive(Default)]
struct Shared {
    received: Mutex<Vec<String>>,
    /// Lower-case names and their values.
    headers: Mutex<Vec<(String, String)>>,
    open: Mutex<Vec<TcpStream>>,
    hangs: AtomicBool,
    paused: AtomicBool,
    diverges: AtomicBool,
    loses_next_response: AtomicBool,
    stopped: AtomicBool,
}

impl Application {
    pub(crate) fn start() -> Self {
        Self::at(free_port())
    }

    pub(crate) fn at(port: u16) -> Self {
        let listener = listen(port);
        let shared = Arc::<Shared>::default();
        let state = Arc::clone(&shared);
        let acceptor = std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if state.stopped.load(Ordering::SeqCst) {
                    return; // drops the listener
                }
                state.open.lock().extend(stream.try_clone());
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        Self { port, shared, acceptor }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Every payload received so far, in order and including duplicates.
    pub(crate) fn received(&self) -> Vec<String> {
        self.shared.received.lock().clone()
    }

    /// Every value of this header received so far.
    pub(crate) fn headers(&self, name: &str) -> Vec<String> {
        let headers = self.shared.headers.lock();
        headers.iter().filter(|(header, _)| header == name).map(|(_, value)| value.clone()).collect()
    }

    /// Makes the application record further requests without responding.
    pub(crate) fn hang(&self) {
        self.shared.hangs.store(true, Ordering::SeqCst);
    }

    /// Holds back responses, or releases them.
    pub(crate) fn set_paused(&self, paused: bool) {
        self.shared.paused.store(paused, Ordering::SeqCst);
    }

    /// Makes further responses differ from those of other instances.
    pub(crate) fn diverge(&self) {
        self.shared.diverges.store(true, Ordering::SeqCst);
    }

    /// Closes the connection instead of responding to the next request. Later responses differ, as with [`Self::diverge`].
    pub(crate) fn lose_next_response(&self) {
        self.shared.loses_next_response.store(true, Ordering::SeqCst);
    }

    /// Closes the listener and all connections, as a process exit would.
    pub(crate) fn stop(&self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        until("the listener is closed", || self.acceptor.is_finished());
        for stream in self.shared.open.lock().drain(..) {
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}

fn serve(mut stream: TcpStream, shared: &Shared) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    loop {
        let mut length = 0;
        let mut line = String::new();
        while reader.read_line(&mut line).ok()? > 0 && line != "\r\n" {
            let lower = line.to_ascii_lowercase();
            if let Some(value) = lower.strip_prefix("content-length:") {
                length = value.trim().parse().ok()?;
            }
            if let Some((name, value)) = line.split_once(':') {
                shared.headers.lock().push((name.to_ascii_lowercase(), value.trim().to_owned()));
            }
            line.clear();
        }
        if line.is_empty() {
            return None;
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let body = String::from_utf8_lossy(&body).into_owned();
        let reply = format!(
            "{body} taken{}",
            if shared.diverges.load(Ordering::SeqCst) { " differently" } else { "" }
        );
        shared.received.lock().push(body);
        if shared.loses_next_response.swap(false, Ordering::SeqCst) {
            shared.diverges.store(true, Ordering::SeqCst);
            return stream.shutdown(Shutdown::Both).ok();
        }
        if shared.hangs.load(Ordering::SeqCst) {
            continue;
        }
        while shared.paused.load(Ordering::SeqCst) && !shared.stopped.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(50));
        }
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{reply}", reply.len());
        stream.write_all(response.as_bytes()).ok()?; // one write, to avoid a delayed-ACK stall
    }
}
