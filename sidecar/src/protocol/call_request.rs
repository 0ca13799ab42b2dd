//! What identifies a recorded call's request, and what the log says about it.

pub(crate) mod content;
pub(crate) mod hash;
mod identity;
pub(crate) mod json_rpc;
pub(crate) mod lane;
pub(crate) mod model;
mod prompt;
pub(crate) mod summary;

pub(crate) use content::{CallRequest, MCP_SESSION};
pub(crate) use identity::RequestHash;
