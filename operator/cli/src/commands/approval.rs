//! What the subcommands that change something share: ask the user, and wait for the result.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

use crate::util::output;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(super) struct Confirmation {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Confirmation {
    /// Shows the consequence, and fails unless the user agrees.
    pub(super) fn prompt(&self, consequence: &str, question: &str) -> Result<()> {
        output::note(consequence);
        if self.yes {
            return Ok(());
        }
        write!(std::io::stderr(), "\n{question} [y/N] ")?;
        let mut reply = String::new();
        if std::io::stdin().read_line(&mut reply)? == 0 {
            output::note("");
            bail!("nothing was changed, because there was no reply. Pass --yes in scripts.");
        }
        if !["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) {
            bail!("canceled; nothing was changed");
        }
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Wait {
    /// How long to wait for the result
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
}

impl Wait {
    /// Calls `poll` until it returns a value. The request stays in effect after a timeout.
    pub(super) async fn until<T>(
        &self,
        what: &str,
        mut poll: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        output::note(&format!("Waiting for {what}..."));
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        loop {
            if let Some(result) = Box::pin(poll()).await? {
                return Ok(result);
            }
            if Instant::now() >= deadline {
                bail!(
                    "timed out waiting for {what}. The request still stands; `decree check` shows what it waits for."
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
