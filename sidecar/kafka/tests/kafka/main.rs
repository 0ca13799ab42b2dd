//! Integration tests against the Kafka cluster in `DECREE_KAFKA`, and against librdkafka's mock cluster for
//! fault injection.
// Clippy does not treat test helpers as tests.
#![allow(clippy::panic)]

mod acl;
mod cluster;

mod close;
mod coordinator;
mod damage;
mod faults;
mod incarnation;
mod mirror;
mod multi;
mod produce;
mod quota_failures;
mod quotas;
mod range;
mod read;
mod reconnect;
mod security;
mod topics;
mod transactions;
