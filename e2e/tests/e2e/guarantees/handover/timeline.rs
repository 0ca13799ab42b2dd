//! Records what happens during a rollout, because its pods and their logs are gone by the time that a test fails.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::Result;
use decree_e2e::client::Client;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::namespace::is_ready;
use decree_e2e::{Namespace, install};
use decree_wire::pod::{CONTAINER, port};
use parking_lot::Mutex;
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_LOG_LINES: usize = 120;

#[derive(Default)]
pub(super) struct Timeline {
    changes: Mutex<Vec<String>>,
    /// The last state of each subject.
    states: Mutex<BTreeMap<String, String>>,
    /// Each pod's sidecar log.
    logs: Mutex<BTreeMap<String, String>>,
    most_terminating: AtomicUsize,
}

impl Timeline {
    /// Observes an engine during `test`, and prints the observations if that fails.
    pub(super) fn during(
        namespace: &Namespace,
        engine: &str,
        test: impl FnOnce(&Self) -> Result<()>,
    ) -> Result<()> {
        let timeline = &Self::default();
        let result = std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    timeline.observe(namespace, engine, false);
                }
            });
            test(timeline)
        });
        if result.is_err() {
            timeline.observe(namespace, engine, true);
            timeline.print(namespace);
        }
        result
    }

    /// Adds a line if the subject's state has changed.
    pub(super) fn record(&self, subject: &str, state: &str) {
        if self.states.lock().insert(subject.into(), state.into()).as_deref() != Some(state) {
            self.changes.lock().push(format!("{:.3} {subject}: {state}", jiff::Timestamp::now()));
        }
    }

    /// The highest number of pods that were seen terminating at the same time.
    pub(super) fn most_terminating(&self) -> usize {
        self.most_terminating.load(Ordering::SeqCst)
    }

    fn observe(&self, namespace: &Namespace, engine: &str, is_last: bool) {
        for kind in ["decisionengine", "consensusgroup"] {
            let Ok(object) = namespace.get_json(kind, engine) else { continue };
            let status = &object["status"];
            let conditions = status["conditions"].as_array().into_iter().flatten();
            let conditions: Vec<_> = conditions
                .map(|each| format!("{}={} ({})", each["type"], each["status"], each["reason"]))
                .collect();
            self.record(kind, &format!("{} {}", conditions.join(" "), status["rollouts"]).replace('"', ""));
            if is_last {
                self.record(kind, &status.to_string());
            }
        }
        let pods = namespace.agent_pods(engine).unwrap_or_default();
        let terminating = pods.iter().filter(|pod| !pod["metadata"]["deletionTimestamp"].is_null()).count();
        self.most_terminating.fetch_max(terminating, Ordering::SeqCst);
        for pod in pods {
            self.observe_pod(namespace, &pod, is_last);
        }
    }

    fn observe_pod(&self, namespace: &Namespace, pod: &Value, is_last: bool) {
        let Ok(agent) = Agent::of_pod(pod) else { return };
        // A StatefulSet reuses its pods' names.
        let subject = format!("{} ({})", agent.pod, agent.address);
        let is_terminating = !pod["metadata"]["deletionTimestamp"].is_null();
        let sidecar =
            Client::with_timeout(format!("http://{}:{}", agent.address, port::HEALTH), POLL_INTERVAL);
        let status = sidecar.get_json("/status").unwrap_or_default();
        let state = format!(
            "ready={} terminating={is_terminating} restarts={} unready={} {}",
            is_ready(pod),
            pod["status"]["containerStatuses"][0]["restartCount"],
            status["unready"],
            if is_last { &status } else { &status["rollout"] },
        );
        self.record(&subject, &state.replace('"', ""));
        if is_terminating || is_last {
            let log = namespace.logs(&agent.pod, CONTAINER).unwrap_or_default();
            let mut logs = self.logs.lock();
            // The kubelet returns a short message in place of a removed container's log.
            if logs.get(&subject).is_none_or(|known| known.len() < log.len()) {
                logs.insert(subject, log);
            }
        }
    }

    fn print(&self, namespace: &Namespace) {
        eprintln!("──── timeline of {} ────\n{}", namespace.name(), self.changes.lock().join("\n"));
        for (pod, log) in self.logs.lock().iter() {
            print_end(pod, &log.lines().collect::<Vec<_>>());
        }
        let cluster = namespace.cluster();
        let log = install::leader(cluster)
            .and_then(|pod| cluster.kubectl(&["-n", install::NAMESPACE, "logs", &pod]));
        let log = log.unwrap_or_default();
        print_end(
            "the operator",
            &log.lines().filter(|line| line.contains(namespace.name())).collect::<Vec<_>>(),
        );
    }
}

fn print_end(source: &str, lines: &[&str]) {
    eprintln!("──── log of {source} ────\n{}", lines[lines.len().saturating_sub(MAX_LOG_LINES)..].join("\n"));
}
