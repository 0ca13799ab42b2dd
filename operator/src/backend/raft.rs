//! The Raft backend: the [`client`] for the sidecars' member API and the membership planner ([`plan`]).

pub mod client;
pub mod deletion_cost;
pub mod disruption;
pub mod durability;
pub mod eviction_safety;
pub mod facts;
pub mod genesis;
pub mod name;
pub mod plan;
pub mod pod;
pub mod step;
pub mod topics;
pub mod transfer_target;
pub mod view;
pub mod voter_set;
pub mod voter_upkeep;
pub mod voters;
