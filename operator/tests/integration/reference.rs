//! Fails if a generated page or part of one is outdated. The CLI's unit tests cover its page and the production checks.

mod crds;
mod local_api;
mod metrics;
mod reasons;
