//! Kills a follower's application, and times the steps of its rebuild by the sidecar's status.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_bench::numbers::time;
use decree_e2e::util::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::engine::{Engine, TIMEOUT};
use crate::figures::Figures;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn measure(engine: &Engine, figures: &mut Figures) -> Result<()> {
    let mut agents = engine.session.settled()?.into_iter().map(|(agent, _)| agent);
    let follower = agents.find(|agent| {
        agent.status().is_ok_and(|status| status["group"]["leader"] != status["group"]["member"])
    });
    let agent = follower.context("find a follower")?;
    let before = agent.status()?;
    let last_row = agent.get("/")?;
    let time_until = |what: &str, is_done: fn(&Value) -> bool| {
        let started = Instant::now();
        wait::until_every(POLL_INTERVAL, what, TIMEOUT, || {
            let status = agent.status()?;
            Ok((status["uid"] != before["uid"] && is_done(&status)).then(|| started.elapsed()))
        })
    };

    kill_process(
        agent.application_pid.and_then(Pid::from_raw).context("find the application")?,
        Signal::KILL,
    )?;
    let start = time_until("a new sidecar", |status| status["replica"].is_object())?;
    let restore = time_until("the restore", |status| status["snapshots"]["restored"].is_number())?;
    let verification = time_until("the verification", |status| status["replica"]["stateCheck"].is_object())?;
    let replay = time_until("the replay", |status| status["ready"] == true)?;
    ensure!(agent.get("/")? == last_row, "the rebuilt application lacks row {last_row}");

    let restored = agent.status()?["snapshots"]["restored"].as_u64().context("find the snapshot")?;
    let entries =
        before["replica"]["position"].as_u64().context("find the position")?.saturating_sub(restored);
    figures.add_time("A killed application serves again after", start + restore + verification + replay);
    figures.add_time("Of that, the sidecar's start", start);
    figures.add_time("The restore", restore);
    figures.add_time("The application's start and the verification", verification);
    figures.add("The replay", format!("{} for {entries} entries", time(replay.as_secs_f64())));
    Ok(())
}
