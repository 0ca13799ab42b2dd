//! `decree ui`, and the same read-only web page for `decree dev`.
//!
//! ```text
//!   browser ─▶ server ─▶ site ─┬─▶ source     queried only while a request waits
//!                              ├─▶ history    the samples for the plots
//!                              └─▶ views      HTML, without I/O
//! ```

use anyhow::Result;

use crate::output::Output;
use crate::signals::signaled;
use crate::source::{self, Source, Target};

mod history;
mod route;
mod server;
mod site;
mod views;

pub(crate) use server::Server;
use site::Site;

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

/// Runs until dropped.
pub(crate) async fn serve(server: &Server, source: Source) {
    Box::pin(server.serve(&Site::new(source))).await;
}
