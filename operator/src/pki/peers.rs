//! Peer identity: the operator issues a certificate to each sidecar that presents its pod's service account
//! token.
//!
//! ```text
//!  sidecar ──HTTPS: token, CSR──▶ endpoint ─▶ token reviewer ──TokenReview, Pod──▶ API server
//!                                    └──────▶ signing ◀─ peer CA ◀─ Secret
//! ```
//! Private keys never leave their pods. A certificate's identity is checked with the API server just before
//! signing.

pub mod ca_manager;
pub mod issue;
pub mod route;
pub mod token_review;
