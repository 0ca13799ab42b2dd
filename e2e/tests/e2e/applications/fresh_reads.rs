//! By default, a read includes every acknowledged write, and waits for no command that is running everywhere.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::checkers::fresh::FreshReads;
use decree_e2e::client::Reply;
use decree_e2e::util::threads::join;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::session::{Agent, Session, until};
use super::{programs, send};

const TIMEOUT: Duration = Duration::from_secs(90);

struct Engine {
    session: Session,
    directory: TempDir,
}

impl Engine {
    fn start(has_keys: bool) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("app.py"), include_str!("fresh_reads.py"))?;
        let mut replicate = json!({"rules": [{"methods": ["POST"], "pathPrefix": "/keys/"}]});
        if has_keys {
            replicate["concurrency"] = json!(8);
            replicate["rules"][0]["key"] = json!({"segment": 2});
        }
        let class = json!({
            "class": "app", "replicate": replicate, "snapshot": {"http": {"save": "/save", "load": "/load"}},
            "app": {"port": 8000, "deterministic": {"runtime": "Python"}}, "rollout": {"strategy": "Handover"},
        });
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "counter"},
            "spec": {"consensusGroup": {"name": "counter"}, "snapshots": {}, "agents": [class]},
        });
        fs::write(directory.path().join("engine.json"), engine.to_string())?;
        let mut dev = std::process::Command::new(programs()?.join("decree"));
        dev.args(["dev", "--listen=0", "--no-reorder", "-f", "engine.json", "--", "python3", "app.py"]);
        let state = directory.path().join(".decree");
        let session = Session::of_command(dev.current_dir(directory.path()), &state, true)?.ready()?;
        Ok(Self { session, directory })
    }

    fn proxies(&self) -> Result<Vec<String>> {
        let listed: Vec<Value> =
            serde_json::from_slice(&fs::read(self.directory.path().join(".decree/agents.json"))?)?;
        Ok(listed.iter().filter_map(|agent| Some(format!("http://{}", agent["proxy"].as_str()?))).collect())
    }

    fn open_gate(&self, agent: &Agent) -> Result<()> {
        let pid = agent.application_pid.context("find the application")?;
        Ok(fs::write(self.directory.path().join(format!("gate-{pid}")), "")?)
    }
}

fn read(base: &str, headers: &[(&'static str, &str)]) -> Result<Reply> {
    send(base, "GET", "/count", headers, "")
}

fn log_end(agent: &Agent) -> Result<u64> {
    agent.status()?["group"]["committed"].as_u64().context("find the commit position")
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_read_passes_a_running_command_until_any_copy_acknowledges_it() -> Result<()> {
    for has_keys in [false, true] {
        let engine = Engine::start(has_keys)?;
        let agents = engine.session.agents()?;
        let proxies = engine.proxies()?;
        let write = |proxy| send(proxy, "POST", "/keys/a/gated", &[("idempotency-key", "turn")], "");
        std::thread::scope(|scope| {
            let before = log_end(&agents[0])?;
            let first = scope.spawn(|| write(&proxies[0]));
            until("the command", || {
                Ok(agents[1].status()?["replica"]["lag"].as_u64().filter(|lag| *lag > 0))
            })?;
            for proxy in proxies.iter().cycle().take(60) {
                let reply = read(proxy, &[])?;
                ensure!(reply.status == 200 && reply.json()?["count"] == 0, "{reply:?}");
            }
            let entries = log_end(&agents[0])? - before;
            ensure!(entries < 15, "60 reads appended {entries} entries");

            // A retry gets the response at a copy that has not proposed the command.
            engine.open_gate(&agents[1])?;
            ensure!(write(&proxies[1])?.status == 200);
            for proxy in [&proxies[0], &proxies[2]] {
                let reply = read(proxy, &[("prefer", "wait=1")])?;
                ensure!(reply.status == 503, "{reply:?}");
                ensure!(read(proxy, &[("decree-read", "local")])?.json()?["count"] == 0);
            }
            agents.iter().try_for_each(|agent| engine.open_gate(agent))?;
            for proxy in &proxies {
                ensure!(read(proxy, &[])?.json()?["count"] == 1);
            }
            ensure!(join(first)??.status == 200);
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn without_a_quorum_only_monitors_and_local_reads_are_served() -> Result<()> {
    let engine = Engine::start(false)?;
    let agents = engine.session.agents()?;
    let proxy = engine.proxies()?.remove(0);
    let signal_others = |signal| {
        let mut others = agents[1..].iter().filter_map(|agent| Pid::from_raw(agent.sidecar_pid?));
        others.try_for_each(|sidecar| kill_process(sidecar, signal))
    };
    signal_others(Signal::STOP)?;
    let headers = [("accept", "*/*"), ("user-agent", "kube-probe/1.34"), ("decree-read", "local")];
    let statuses = headers.map(|header| read(&proxy, &[header]).map(|reply| reply.status).ok());
    signal_others(Signal::CONT)?;
    ensure!(statuses == [503, 200, 200].map(Some), "{statuses:?}");
    until("reads to resume", || Ok((read(&proxy, &[])?.status == 200).then_some(())))
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn no_read_is_stale_with_keys_and_through_a_handover() -> Result<()> {
    let engine = Engine::start(true)?;
    let load = FreshReads::default();
    load.set_pods(engine.proxies()?);
    // Only the key `a` counts.
    let target = |number: usize| ["/keys/a/uneven", "/keys/other/uneven", "/keys/a"][number % 3].to_owned();
    load.during(target, || {
        load.wait_more(20, TIMEOUT)?;
        kill_process(Pid::from_child(&engine.session.process), Signal::HUP)?;
        until("the handover", || {
            load.set_pods(engine.proxies()?);
            Ok(engine.session.output().contains("every copy runs revision 2").then_some(()))
        })?;
        load.wait_more(20, TIMEOUT)
    })
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn a_poll_for_the_changes_since_its_last_time_misses_no_write() -> Result<()> {
    const WRITES: usize = 200;
    let engine = Engine::start(false)?;
    let url = &engine.session.url;
    std::thread::scope(|scope| {
        let writer =
            scope.spawn(|| (0..WRITES).try_for_each(|_| send(url, "POST", "/keys/a", &[], "").map(drop)));
        let mut seen = BTreeSet::new();
        let mut since = json!(0);
        loop {
            let is_last = writer.is_finished();
            let mut state = send(url, "GET", &format!("/?{since}"), &[], "")?.json()?;
            seen.extend(serde_json::from_value::<Vec<usize>>(state["changes"].take())?);
            since = state["time"].take();
            if is_last {
                ensure!(seen.len() == WRITES, "the polls returned {} writes", seen.len());
                return join(writer)?;
            }
        }
    })
}
