//! The progress bar.

use std::convert::Infallible;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use tokio::time::sleep;

use super::subject::Subject;
use crate::dev::import::Export;

const WIDTH: usize = 30;
const INTERVAL: Duration = Duration::from_millis(200);

/// A line on standard error, which is erased on drop.
struct Line;

impl Line {
    fn draw(&self, text: &str) {
        let _ = write!(std::io::stderr(), "\r{text}\x1b[K");
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.draw("");
    }
}

/// Shows the progress of the slowest program until dropped, unless the terminal has other output or there is none.
pub(super) async fn show(subjects: &[Subject], export: &Export, verbose: bool) -> Infallible {
    if verbose || !std::io::stderr().is_terminal() {
        return std::future::pending().await;
    }
    let snapshot = subjects.first().and_then(|subject| export.snapshot(&subject.launch.class));
    let first = snapshot.map_or(0, |snapshot| snapshot.position.0);
    let last = export.summary.last.0;
    let line = Line;
    loop {
        if let Some(position) = subjects.iter().map(|subject| subject.position.get()).min().flatten() {
            let position = position.min(last);
            let percent = (position.saturating_sub(first) * 100 / last.saturating_sub(first).max(1)) as usize;
            let bar = "=".repeat(percent * WIDTH / 100);
            line.draw(&format!("Replaying [{bar:WIDTH$}] {percent:3}%  position {position}"));
        }
        sleep(INTERVAL).await;
    }
}
