//! Transfers Raft leadership between the previous release and this checkout.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_bench::sidecars::Group;
use decree_e2e::client::{Client, Request};
use decree_e2e::parts::{Parts, Release};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::applications::programs;

/// An hour, so that only a transfer can change the leader.
const ELECTION_TIMEOUT_MS: u64 = 3_600_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The members' numbers.
const OLD: usize = 0;
const NEW: usize = 1;

/// The group has two voters, so each candidate needs the vote of the other release.
#[test]
#[ignore = "needs the previous release: cargo verify --full"]
fn a_leader_of_either_release_transfers_its_leadership_to_the_other() -> Result<()> {
    let old = Parts::locate()?.released(Release::PREVIOUS).join("decree-sidecar");
    let new = programs()?.join("decree-sidecar");
    let adjust = |mut config: Value| {
        config["level"] = json!(Release::PREVIOUS.level);
        config["group"]["fixed"]["settings"]["level"] = json!(Release::PREVIOUS.level);
        config["group"]["electionTimeoutMs"] = json!(ELECTION_TIMEOUT_MS);
        config
    };
    let runtime = Runtime::new()?;
    let (group, operator) = runtime.block_on(Group::start_with_learners(&[&old, &new], adjust))?;
    let term_of = |member| runtime.block_on(operator.member(member)).map(|member| member.term);

    let mut positions = Vec::new();
    for (from, to) in [(OLD, NEW), (NEW, OLD), (OLD, NEW), (NEW, OLD)] {
        let term = term_of(from)?;
        runtime.block_on(operator.transfer_leadership(from, to))?;
        for (member, api) in group.apis().into_iter().enumerate() {
            let headers = vec![("ce-id", format!("{term}-{member}"))];
            let command =
                Request { method: "POST", path: "/v1/commands".into(), headers, ..Request::default() };
            let reply = Client::new(format!("http://{api}")).send_acknowledged(&command, TIMEOUT)?;
            positions.push(reply.position()?);
        }
        let terms = [term_of(from)?, term_of(to)?];
        ensure!(terms == [term + 1; 2], "the transfer from {from} in term {term} led to the terms {terms:?}");
    }
    ensure!(positions.is_sorted_by(|one, next| one < next), "{positions:?}");
    Ok(())
}
