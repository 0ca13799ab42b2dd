//! Replaces `redis_store` in the quickstart's build with a store that cannot be opened.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::crdt::{ObjectId, Shards};

use super::settings::Settings;
use crate::util::left_out;

#[derive(Debug)]
pub(super) struct RedisStore(Infallible);

impl RedisStore {
    pub(super) async fn open(_: Arc<Settings>) -> Result<Self, String> {
        Err(left_out("Redis"))
    }

    pub(super) async fn exchange(&mut self, _: &Shards, _: &BTreeSet<ObjectId>) -> Result<Shards, String> {
        match self.0 {}
    }

    pub(super) async fn delete(&mut self, _: &Shards) -> Result<(), String> {
        match self.0 {}
    }

    pub(super) async fn read_all(&mut self) -> Result<Shards, String> {
        match self.0 {}
    }

    pub(super) async fn lease(&mut self, _: &str, _: Duration) -> Result<bool, String> {
        match self.0 {}
    }
}
