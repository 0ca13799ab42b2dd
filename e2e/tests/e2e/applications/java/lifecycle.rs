//! Takes an application through every way in which a copy gets its state, and compares the copies after each.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::applications::session::{Session, until};
use crate::applications::{problems, restore_second_agent, send};

type Disruption = fn(&Session) -> Result<()>;

const STAGES: [(&str, Disruption); 4] = [
    ("live", |_| Ok(())),
    ("after kill -9", replay_in_first_agent),
    ("after a snapshot restore", restore_second_agent),
    ("after a handover", hand_over),
];

/// Runs each stage and then `write`, which gets the stage's number and returns generated values that clients received.
/// All copies must have the same `GET /state`, with each of these values once. Returns the final state.
///
/// The session needs `--handover`. It must not have `--check-replay`, whose snapshots would replace the replay.
pub(crate) fn check(
    session: &Session,
    mut write: impl FnMut(usize) -> Result<Vec<String>>,
) -> Result<String> {
    let mut acknowledged = Vec::new();
    let mut state = shared_state(session)?;
    for (round, (stage, disrupt)) in STAGES.into_iter().enumerate() {
        disrupt(session).context(stage)?;
        let recovered = shared_state(session).context(stage)?;
        ensure!(recovered == state, "{stage}, the state changed from {state} to {recovered}");
        acknowledged.extend(write(round).context(stage)?);
        state = shared_state(session).with_context(|| format!("{stage} and further writes"))?;
        for value in &acknowledged {
            ensure!(state.matches(value).count() == 1, "{stage}, {value} is not once in {state}");
        }
    }
    ensure!(!session.output().contains("DIVERGED"), "the copies responded differently");
    Ok(state)
}

fn shared_state(session: &Session) -> Result<String> {
    let mut states = Vec::new();
    for (agent, _) in session.settled()? {
        until("no problem", || {
            let problems = problems(&agent)?;
            ensure!(problems.is_empty(), "{}: {problems:?}", agent.name);
            Ok(Some(()))
        })?;
        let reply = send(&format!("http://{}", agent.application), "GET", "/state", &[], "")?;
        ensure!(reply.status == 200, "{}: {reply:?}", agent.name);
        states.push(reply.body);
    }
    ensure!(states.len() == 3 && states.iter().all(|state| *state == states[0]), "{states:#?}");
    Ok(states.remove(0))
}

/// Kills an application while the only snapshot is the first start's, so that its successor replays all commands.
fn replay_in_first_agent(session: &Session) -> Result<()> {
    let victim = session.agents()?.remove(0);
    victim.kill()?;
    until("a new application", || {
        let successor = session.agents()?.remove(0).application_pid;
        Ok(successor.filter(|pid| Some(*pid) != victim.application_pid))
    })?;
    session.settled()?;
    let snapshots = victim.status()?["snapshots"].take();
    ensure!(snapshots["kept"][1].is_null(), "{} did not replay: {snapshots}", victim.name);
    Ok(())
}

fn hand_over(session: &Session) -> Result<()> {
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    for message in ["revision 2 is active", "every copy runs revision 2"] {
        until(message, || Ok(session.output().contains(message).then_some(())))?;
    }
    Ok(())
}
