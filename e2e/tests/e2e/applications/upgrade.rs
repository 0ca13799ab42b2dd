//! Opens the exports and `decree dev` directories that earlier releases write, and runs a member of the previous release
//! in a Raft group.

mod endpoint;
mod generators;
mod leadership;
mod project;
mod release_0_2;
mod release_0_3;
mod release_0_4;
mod volume;

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};

use super::session::{Session, until};

/// Runs the first handover of a session.
fn hand_over(session: &Session) -> Result<()> {
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    until("the handover", || Ok(session.output().contains("every copy runs revision").then_some(())))
}
