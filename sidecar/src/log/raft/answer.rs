//! Handles RPCs from other members.

use std::fmt::Display;
use std::sync::Arc;

use super::ask::{Answer, Error, Letter, Question};
use super::head;
use super::leave;
use super::local::Local;
use super::order::Order;
use super::types::Snapshot;

/// Maximum number of records per forwarded batch. Each one stays in memory until it is committed.
const RECORDS: usize = 4096;

/// The local member's RPC handler.
#[derive(Clone, Debug)]
pub struct Answers {
    local: Arc<Local>,
    order: Arc<Order>,
}

impl Answers {
    /// Creates the handler.
    #[must_use]
    pub fn new(local: Arc<Local>, order: Arc<Order>) -> Self {
        Self { local, order }
    }

    /// Handles one RPC. Cancel safe. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the RPC is for another incarnation or member, or if this member cannot serve it.
    pub async fn answer(&self, letter: Letter) -> Result<Answer, Error> {
        let Letter { incarnation, from, to, question } = letter;
        let (own, id) = (&self.local.genesis.incarnation, self.local.id());
        if incarnation != own.0 {
            return Err(Error::Refused(format!(
                "this member belongs to incarnation {own}, but the request is for {incarnation}"
            )));
        }
        if to != id {
            return Err(Error::Refused(format!("this is member {id}, not {to}")));
        }
        // Proposals take the freeze guard later, when they are appended.
        let proposes = matches!(question, Question::Propose(_));
        let pass = if proposes { None } else { self.local.hold.pass().await };
        if pass.is_none() && !proposes {
            return Err(Error::Refused("this member is frozen for recovery".into()));
        }
        let raft = &self.local.raft;
        Ok(match question {
            Question::Vote(request) => Answer::Vote(raft.vote(request).await.map_err(ended)?),
            Question::PreVote(request) => Answer::Vote(raft.pre_vote(request).await.map_err(ended)?),
            Question::Append(request) => {
                if !request.entries.is_empty() {
                    self.local.room.for_entries().map_err(Error::Refused)?;
                }
                Answer::Append(raft.append_entries(request).await.map_err(ended)?)
            }
            Question::Snapshot(vote, meta) => {
                let snapshot = Snapshot { meta, snapshot: () };
                Answer::Snapshot(raft.install_full_snapshot(vote, snapshot).await.map_err(ended)?)
            }
            Question::Transfer(request) => {
                Answer::Transfer(raft.handle_transfer_leader(request).await.map_err(ended)?)
            }
            Question::Propose(records) if records.len() > RECORDS => {
                return Err(Error::Refused(format!("more than {RECORDS} records in one request")));
            }
            Question::Propose(records) => Answer::Propose(self.order.all(records).await),
            Question::Head => Answer::Head(head::here(&self.local, head::LIMIT).await),
            Question::Needed => Answer::Needed(leave::needed(&self.local, from).await),
        })
    }
}

/// Maps an openraft shutdown error. The request may already have taken effect.
fn ended(error: impl Display) -> Error {
    Error::NoAnswer(error.to_string())
}
