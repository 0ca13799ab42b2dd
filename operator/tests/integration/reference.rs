//! Fails if a page of `docs/reference/` is outdated. The CLI's unit tests cover its page and the production checks.

mod crds;
mod local_api;
mod metrics;
