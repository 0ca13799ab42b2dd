//! The checks of the application.

pub(crate) mod replay;
pub(crate) mod server_header;
pub(crate) mod state;
pub(crate) mod state_checker;
