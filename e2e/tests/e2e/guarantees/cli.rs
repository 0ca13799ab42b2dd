//! `kubectl decree` shows an engine's state, diagnoses faults, and repairs them only with the user's consent.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

use crate::applications;

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(120);
/// Prints each view of `decree ui` for `$engine`.
const FETCH_PAGES: &str = r#"
mkfifo address
decree ui -n shop > address &
trap "kill $!" EXIT
read -r _ _ _ url _ < address
for view in '' engine commands command divergence; do
  curl -sS --fail-with-body "$url$view?engine=$engine&search=second"
done
"#;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_is_inspected_and_mistakes_are_diagnosed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cli", |namespace| {
        let mut engine = manifests::grouped_counter_engine(namespace.cluster(), ENGINE);
        engine["spec"]["snapshots"] = json!({});
        let (cli, service) = start(namespace, &engine)?;
        inspect(namespace, &cli, &service)?;
        let snapshot =
            namespace.wait("a snapshot", TIMEOUT, || Ok(cli.json(&["snapshot", ENGINE])?.pop()))?;
        let status = cli.json(&["status", ENGINE])?.remove(0);
        ensure!(status["snapshots"][0]["position"] == snapshot["position"], "{status}");
        ensure!(count_role(&status, "Learner") == AGENTS, "{status}");
        ensure!(status["leader"].as_str().is_some_and(|pod| pod.starts_with("decree-raft-")), "{status}");
        for (command, expected) in [("skip", "nothing to skip"), ("recover", "no loss to accept")] {
            let run = cli.run(&[command, ENGINE, "--yes"], "")?;
            ensure!(run.code == Some(1) && run.stderr.contains(expected), "{run:?}");
        }

        let mut pod = manifests::recorder_pod(ENGINE);
        pod["metadata"] = json!({"name": "labeled-later"});
        namespace.apply(&pod.to_string())?;
        namespace.kubectl(&[
            "label",
            "pod",
            "labeled-later",
            &format!("{}={ENGINE}", manifests::ENGINE_LABEL),
        ])?;
        ensure!(cli.wait_failure("BareAgents", TIMEOUT)?.contains("delete pod labeled-later"));
        engine["spec"]["agents"][0]["app"]["deliverHeaders"] = json!({"secret": {"name": "token"}});
        engine["spec"]["agents"][0]["replicate"]["authorize"] = json!({"anyone": true});
        namespace.apply(&engine.to_string())?;
        ensure!(cli.wait_failure("SecretMissing", TIMEOUT)?.contains("token"));
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_poison_command_on_kafka_is_diagnosed_and_skipped() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cli-skip", |namespace| {
        let mut engine = manifests::counter_engine(namespace.cluster(), ENGINE);
        engine["spec"]["agents"][0]["app"]["maxAttempts"] = json!(1);
        let (cli, service) = start(namespace, &engine)?;
        inspect(namespace, &cli, &service)?;
        // The client gets no outcome, because every application crashes.
        drop(service.send(&Request::post_token("/die", "poison")));
        ensure!(cli.wait_failure("AgentHalted", TIMEOUT)?.contains(&format!("decree skip {ENGINE}")));
        ensure_prompts(namespace, &cli, "skip", "decisionengine", "POST /die poison")?;
        ensure!(cli.run(&["skip", ENGINE], "y\n")?.code == Some(0));
        cli.wait_healthy(2 * TIMEOUT)?;
        ensure!(cli.run(&["log", ENGINE], "")?.stdout.ends_with("poison  (skipped) POST /die poison\n"));
        let story = cli.json(&["explain", ENGINE, "poison"])?.remove(0);
        ensure!(story["classes"][0]["result"]["state"] == "skipped", "{story}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_lost_quorum_is_diagnosed_and_recovered() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cli-recover", |namespace| {
        let engine = manifests::grouped_counter_engine(namespace.cluster(), ENGINE);
        let (cli, service) = start_with(namespace, &engine, &manifests::ephemeral_group(ENGINE, AGENTS))?;
        let status = cli.json(&["status", ENGINE])?.remove(0);
        ensure!(count_role(&status, "Leader") == 1, "{status}");
        namespace.kubectl(&["delete", "pod", "--all", "--grace-period=0", "--force", "--wait=false"])?;
        ensure!(cli.wait_failure("QuorumLost", TIMEOUT)?.contains(&format!("decree recover {ENGINE}")));
        // The message has another consequence while a new pod has started and not yet responded.
        namespace.wait("the consequence of recovery", TIMEOUT, || {
            ensure_prompts(namespace, &cli, "recover", "consensusgroup", "empty log").map(Some)
        })?;
        let offer = || {
            namespace
                .get_json("consensusgroup", ENGINE)
                .map(|mut group| group["status"]["recoveryOffer"].take())
        };
        ensure!(offer()?["condition"] == "QuorumLost");
        let recovered = cli.json(&["recover", ENGINE, "--yes"])?.remove(0);
        ensure!(offer()?.is_null());
        ensure!(recovered["message"].to_string().contains("The entire log was lost"), "{recovered}");
        cli.wait_healthy(TIMEOUT)?;
        increment(&service, "after")
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_story_on_raft_is_the_same_in_an_export_and_in_dev() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cli-explain-raft", |namespace| {
        compare_stories(namespace, &manifests::grouped_counter_engine(namespace.cluster(), ENGINE))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_story_on_kafka_is_the_same_in_an_export_and_in_dev() -> Result<()> {
    TestCluster::of_test()?.in_namespace("cli-explain-kafka", |namespace| {
        compare_stories(namespace, &manifests::counter_engine(namespace.cluster(), ENGINE))
    })
}

/// Explains one command on the cluster, in its export, and in a `decree dev` that starts from the export.
fn compare_stories(namespace: &Namespace, engine: &Value) -> Result<()> {
    let (cli, service) = start(namespace, engine)?;
    ["first", "second", "third"].iter().try_for_each(|id| increment(&service, id))?;
    namespace.wait_equal_digests(&namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?, TIMEOUT)?;
    let live = cli.json(&["explain", ENGINE, "second"])?.remove(0);
    ensure!(live["request"]["body"]["text"] == "second" && live["classes"][0]["status"] == 200, "{live}");
    let body = &live["responses"][0]["agents"][AGENTS - 1]["response"]["body"];
    ensure!(live["responses"][0]["agreement"] == "equal" && body.is_object(), "{live}");
    let listed = cli.json(&["log", ENGINE, "--status=2xx", "--since", &live["position"].to_string()])?;
    ensure!(listed.iter().map(|entry| &entry["id"]).eq(["second", "third"]), "{listed:?}");
    let pages = cli.script(&format!("engine={}/{ENGINE}\n{FETCH_PAGES}", namespace.name()))?;
    for text in ["3 of 3", "Mean latency", "third", "Kept by"] {
        ensure!(pages.contains(text), "no page shows {text:?}");
    }

    cli.script(&format!("decree export {ENGINE} -n shop -o tally.decree"))?;
    let programs = applications::programs()?;
    let directory = tempfile::tempdir()?;
    let [export, counter] =
        [cli.file("tally.decree"), programs.join("counter")].map(|path| path.display().to_string());
    let explain = |source: &[&str]| -> Result<Value> {
        let mut command = Command::new(programs.join("decree"));
        let output = command
            .args(["explain", "second", "-o=json"])
            .args(source)
            .current_dir(directory.path())
            .output()?;
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
    };
    let exported = explain(&["--export", &export, "--", &counter, "--port", "{port}"])?;
    ensure!(exported["replayed"]["response"]["body"] == *body, "{exported}");
    let session = applications::start(
        directory.path(),
        &["--agents=1", "--from", &export, "--", &counter, "--port", "{port}"],
    )?;
    session.settled()?;
    let local = explain(&["--state-dir=state"])?;
    ensure!(local["responses"][0]["agents"][0]["response"]["body"] == *body, "{local}");

    for (field, value) in live.as_object().context("read the story")? {
        let is_shared = !["responses", "notes", "imported"].contains(&field.as_str());
        ensure!(
            !is_shared || [&exported[field], &local[field]] == [value; 2],
            "{field}: {live}\n{exported}\n{local}"
        );
    }
    Ok(())
}

fn start<'a>(namespace: &'a Namespace, engine: &Value) -> Result<(Cli<'a>, Client)> {
    start_with(namespace, engine, &manifests::group(ENGINE, AGENTS))
}

/// Applies `group` only if the engine is on Raft.
fn start_with<'a>(namespace: &'a Namespace, engine: &Value, group: &Value) -> Result<(Cli<'a>, Client)> {
    let is_raft = engine["spec"]["consensusGroup"].is_object();
    let group = is_raft.then_some(group);
    for object in group.into_iter().chain([engine, &manifests::counters(ENGINE, AGENTS)]) {
        namespace.apply(&object.to_string())?;
    }
    namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    if is_raft {
        namespace.wait_group(ENGINE, AGENTS, AGENTS, TIMEOUT)?;
    }
    let cli = Cli::new(namespace)?;
    cli.wait_healthy(TIMEOUT)?;
    Ok((cli, namespace.service_client(ENGINE)?))
}

/// The number of agents with this Raft role in the output of `status`.
fn count_role(status: &Value, role: &str) -> usize {
    status["agents"].as_array().into_iter().flatten().filter(|agent| agent["role"] == role).count()
}

/// Exercises `log` and `status`, once and continuously.
fn inspect(namespace: &Namespace, cli: &Cli<'_>, service: &Client) -> Result<()> {
    ensure!(cli.json(&["log", ENGINE])?.is_empty(), "the log has no commands yet");
    ["first", "second"].iter().try_for_each(|id| increment(service, id))?;
    let log = cli.json(&["log", ENGINE])?;
    ensure!(log.iter().map(|entry| &entry["id"]).eq(["first", "second"]), "{log:?}");
    let last = log[1]["position"].as_u64().context("read the position")?;
    let text = cli.run(&["log", ENGINE, "--from", &last.to_string()], "")?.stdout;
    ensure!(text.lines().count() == 1 && text.ends_with("second  POST /increment second\n"), "{text}");

    let streams = [
        (["log", ENGINE, "--follow"], "second", "third"),
        (["status", ENGINE, "--watch"], "DIGEST", "\nEngine"),
    ];
    for (arguments, before, after) in streams {
        let output = tempfile::NamedTempFile::new()?;
        let mut process = cli.command(&arguments).stdout(output.reopen()?).spawn()?;
        let printed = |text: &str| {
            namespace.wait(text, TIMEOUT, || {
                Ok(std::fs::read_to_string(output.path())?.contains(text).then_some(()))
            })
        };
        let id = format!("third-{}", arguments[0]);
        let followed = printed(before).and_then(|()| increment(service, &id)).and_then(|()| printed(after));
        process.kill().and_then(|()| process.wait())?;
        followed?;
    }
    let digest = namespace.wait_equal_digests(&namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?, TIMEOUT)?;
    let digest = digest["hash"].as_str().context("read the digest")?;
    ensure!(cli.run(&["status", ENGINE], "")?.stdout.matches(&digest[..12]).count() == AGENTS);
    Ok(())
}

/// Without consent, the command shows the consequence and sets no annotation.
fn ensure_prompts(
    namespace: &Namespace,
    cli: &Cli<'_>,
    command: &str,
    kind: &str,
    consequence: &str,
) -> Result<()> {
    for reply in ["", "\n", "no\n"] {
        let run = cli.run(&[command, ENGINE], reply)?;
        ensure!(
            run.code == Some(1) && run.stderr.contains(consequence) && run.stderr.contains("[y/N]"),
            "{run:?}"
        );
    }
    let annotations = &namespace.get_json(kind, ENGINE)?["metadata"]["annotations"];
    ensure!(annotations[format!("decree.dev/{command}")].is_null(), "{annotations}");
    Ok(())
}

fn increment(service: &Client, id: &str) -> Result<()> {
    let outcome = service.send_with_retries(&Request::post_token("/increment", id), TIMEOUT);
    ensure!(outcome.last.as_ref().is_ok_and(|reply| reply.status == 200), "{:?}", outcome.last);
    Ok(())
}
