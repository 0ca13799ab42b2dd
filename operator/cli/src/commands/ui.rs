//! `decree ui`: serves the read-only web page.

use anyhow::Result;

use crate::client::source::{self, Source, Target};
use crate::render::secrets::Secrets;
use crate::ui::{Server, serve};
use crate::util::output::Output;
use crate::util::signals::signaled;

/// Serve a read-only web page with the engines and their commands
///
/// It listens on `127.0.0.1`, and prints the page's `url`, which has a random token. Anyone on the machine who
/// has that token can read the commands. The `Host` header must be `127.0.0.1`, `localhost` or `[::1]`, with
/// any port, so an SSH tunnel works.
///
/// These paths follow the token. All but the first take the parameter `engine=NAMESPACE/NAME`.
///
/// - `/` shows each engine's health, and what to do about its problems. With more than 10 engines, it takes
///   `offset`.
/// - `/engine` shows each agent's place in the log, the leader, revisions, snapshots, backlogs and plots.
/// - `/commands` lists the commands, newest first. It takes `id`, `path`, `type`, `status`, `since`, `until`,
///   and the positions `before` or `from`.
/// - `/command` shows what `decree explain` prints, as a timeline. It takes `position`, or `id` with an
///   optional `source`.
/// - `/divergence` shows the first differing command, and the responses side by side.
/// - `/events` lists the subscriptions' waiting and refused events. It takes an optional `subscription`.
///
/// Press `/` to search for an ID, or else a position. Times are in UTC, and JSON fields are sorted. A visible
/// page refreshes every second. If it is older, because you select text or the engine is slow, it shows its age.
///
/// Plots cover up to five minutes while the overview is visible. They show the busiest ready agent's rate, and
/// the mean of `decree_propose_seconds`.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Options {
    #[command(flatten)]
    source: source::Options,
    /// The port on 127.0.0.1. 0 picks a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
    #[command(flatten)]
    secrets: Secrets,
    #[command(flatten)]
    output: Output,
}

/// Runs until a signal arrives.
pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let source = Source::open(&options.source, target).await?;
    // A wrong directory or a missing permission is reported here, not only in the browser.
    source.engines().await?;
    let server = Server::bind(options.port).await?;
    let signaled = signaled()?;
    let url = server.url();
    options.output.print(&serde_json::json!({"url": url}), |_| format!("web page at {url} (Ctrl-C to stop)"));
    tokio::select! {
        () = serve(&server, source, options.secrets) => {}
        () = signaled => {}
    }
    Ok(())
}
