//! The read-only web page of `decree ui` and `decree dev`.
//!
//! ```text
//!   browser ─▶ server ─▶ site ─┬─▶ source     queried only while a request waits
//!                              ├─▶ history    the samples for the plots
//!                              └─▶ views      HTML, without I/O
//! ```

use crate::client::source::Source;
use crate::render::secrets::Secrets;

mod history;
mod route;
mod server;
mod site;
mod views;

pub(crate) use server::Server;
use site::Site;

/// Runs until dropped.
pub(crate) async fn serve(server: &Server, source: Source, secrets: Secrets) {
    Box::pin(server.serve(&Site::new(source, secrets))).await;
}
