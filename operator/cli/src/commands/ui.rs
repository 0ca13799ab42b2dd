//! `decree ui`: serves the read-only web page.

use anyhow::Result;

use crate::client::source::{self, Source, Target};
use crate::ui::{Server, serve};
use crate::util::output::Output;
use crate::util::signals::signaled;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    source: source::Options,
    /// The port on 127.0.0.1. 0 picks a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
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
        () = serve(&server, source) => {}
        () = signaled => {}
    }
    Ok(())
}
