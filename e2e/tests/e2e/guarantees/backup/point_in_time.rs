//! A bad command is undone in a new engine, from history that only the bucket still has.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::{self, Backend};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use jiff::Timestamp;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../../docs/how-to/backup.md");
/// The time in the guide's commands.
const EXAMPLE_TIME: &str = "2026-03-14T09:26:52Z";
const ORIGINAL: &str = "policy";
const RESTORED: &str = "policy-2";
const AGENTS: usize = 3;
const SNAPSHOT_EVERY: usize = 20;
/// The number of orders before the bad command. A restore then needs a snapshot and entries.
const ORDERS: usize = 30;
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_bad_delete_is_undone_after_the_local_log_was_trimmed_past_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("restore", |namespace| {
        let cli = Cli::new(namespace)?;
        let original = start(namespace)?;
        write(&original, &request("PUT", "orders", "list", "[]"))?;
        let positions = (0..ORDERS).map(|number| write(&original, &order(number)));
        let positions = positions.collect::<Result<Vec<_>>>()?;
        let until = Timestamp::from_second(Timestamp::now().as_second() + 1)?;
        namespace.wait("the next second", TIMEOUT, || {
            Ok((Timestamp::now().as_second() > until.as_second()).then_some(()))
        })?;
        let deleted = write(&original, &request("DELETE", "orders", "bad", ""))?;
        let found = cli.script(guides::commands(GUIDE, "Find the point")?)?;
        ensure!(found.trim_start().starts_with(&format!("{deleted} ")), "{deleted} is not in {found:?}");
        let newest = write_until_trimmed(namespace, &original, deleted)?;
        back_up(&cli, newest)?;

        let export = |heading: &str, file: &str| -> Result<Value> {
            let commands = guides::commands(GUIDE, heading)?.replace(EXAMPLE_TIME, &until.to_string());
            cli.script(&namespace.resolve_s3(&commands)?)?;
            cli.inspect(file)
        };
        let summary = export("Export up to that point", "before.decree")?;
        let last = summary["last"].as_u64();
        let expected = positions[ORDERS - 1]..deleted;
        ensure!(last.is_some_and(|last| expected.contains(&last)), "not in {expected:?}: {summary}");
        let restored = restore(namespace, &cli)?;
        ensure_orders(namespace, ORDERS)?;

        let retried = restored.send_acknowledged(&order(0), TIMEOUT)?;
        ensure!(retried.header("decree-duplicate") == Some("true"), "a retry got {retried:?}");
        let next = write(&restored, &order(ORDERS))?;
        ensure!(next > newest, "a new command has position {next}, but the original had reached {newest}");

        let archived = export("Export from the bucket alone", "from-bucket.decree")?;
        ensure!(archived["last"] == summary["last"], "from the bucket: {archived}\nfrom a pod: {summary}");
        for (engine, file) in [(ORIGINAL, "before.decree"), (RESTORED, "from-bucket.decree")] {
            let run = cli.try_script(&format!("decree import {engine} -n shop -f {file}"))?;
            ensure!(run.code == Some(1), "{engine} did not refuse {file}: {run:?}");
        }
        let data = namespace.wait_agents(ORIGINAL, AGENTS, TIMEOUT)?[0].read_after_barrier("/v1/data")?;
        ensure!(data["result"]["orders"].is_null() && data["result"]["later"].is_number(), "{data}");
        cli.script(guides::commands(GUIDE, "Import the file")?).context("repeat the import")?;

        let deployment = format!("deployment/{RESTORED}");
        namespace.restart(&deployment)?;
        namespace.wait_rollout(&deployment)?;
        ensure_orders(namespace, ORDERS + 1)
    })
}

fn start(namespace: &Namespace) -> Result<Client> {
    namespace.start_s3()?;
    let mut engine = guides::examples(guides::after(GUIDE, "Keep history for a restore")?)?.remove(0);
    let snapshots = &mut engine["spec"]["snapshots"];
    snapshots["everyCommands"] = json!(SNAPSHOT_EVERY);
    snapshots["keep"] = json!(2);
    namespace.apply_on(engine, Backend::Raft)?;
    namespace.apply(&manifests::opa(ORIGINAL, AGENTS).to_string())?;
    namespace.wait_group(ORIGINAL, AGENTS, AGENTS, TIMEOUT)?;
    namespace.service_client(ORIGINAL)
}

/// Writes until no member has the entry at `position`. Returns the position of the last write.
fn write_until_trimmed(namespace: &Namespace, service: &Client, position: u64) -> Result<u64> {
    namespace.wait_group(ORIGINAL, AGENTS, AGENTS, TIMEOUT)?;
    let members = namespace.member_pods(ORIGINAL)?.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
    let mut written = 0;
    namespace.wait(&format!("every member to purge position {position}"), TIMEOUT, || {
        let mut newest = position;
        for _ in 0..SNAPSHOT_EVERY / 4 {
            written += 1;
            newest = write(service, &request("PUT", "later", &format!("later-{written}"), "1"))?;
        }
        for member in &members {
            // In a group's first incarnation, a position is a Raft index.
            let first = member.status()?["group"]["first"].take();
            ensure!(first.as_u64() > Some(position), "the log of {} starts at {first}", member.pod);
        }
        Ok(Some(newest))
    })
}

/// Takes the guide's backups, which must reach `newest`.
fn back_up(cli: &Cli<'_>, newest: u64) -> Result<()> {
    cli.script(guides::commands(GUIDE, "Take a backup")?)?;
    cli.script(guides::commands(GUIDE, "Back up on a schedule")?)?;
    let scheduled = cli.script("ls backups/policy-*.decree")?;
    for file in ["policy.decree", scheduled.trim()] {
        let summary = cli.inspect(file)?;
        let mode = cli.file(file).metadata()?.permissions().mode();
        ensure!(summary["last"].as_u64() >= Some(newest), "{file} ends before {newest}: {summary}");
        ensure!(mode & 0o777 == 0o600, "{file} has the mode {mode:o}");
    }
    Ok(())
}

fn restore(namespace: &Namespace, cli: &Cli<'_>) -> Result<Client> {
    for manifest in guides::examples(guides::after(GUIDE, "Create a new engine")?)? {
        namespace.apply(&manifest.to_string())?;
    }
    namespace.apply(&manifests::opa(RESTORED, AGENTS).to_string())?;
    namespace.wait_sidecars(RESTORED, AGENTS, TIMEOUT)?;
    cli.script(guides::commands(GUIDE, "Import the file")?)?;
    namespace.service_client(RESTORED)
}

/// Checks that every restored replica has the first `count` orders once, and no other data.
fn ensure_orders(namespace: &Namespace, count: usize) -> Result<()> {
    namespace.wait_group(RESTORED, AGENTS, AGENTS, TIMEOUT)?;
    let agents = namespace.wait_agents(RESTORED, AGENTS, TIMEOUT)?;
    let expected = json!({"orders": (0..count).collect::<Vec<_>>()});
    for agent in &agents {
        let data = agent.read_after_barrier("/v1/data")?;
        ensure!(data["result"] == expected, "{} has {data} instead of {count} orders", agent.pod);
    }
    namespace.wait_equal_digests(&agents, TIMEOUT).map(drop)
}

/// Appends to a list, so applying it twice would show.
fn order(number: usize) -> Request {
    let patch = json!([{"op": "add", "path": "/-", "value": number}]);
    request("PATCH", "orders", &format!("order-{number}"), &patch.to_string())
}

fn request(method: &'static str, document: &str, id: &str, body: &str) -> Request {
    let headers = vec![("content-type", "application/json".to_owned())];
    Request { method, path: format!("/v1/data/{document}"), id: Some(id.into()), headers, body: body.into() }
}

fn write(service: &Client, request: &Request) -> Result<u64> {
    service.send_acknowledged(request, TIMEOUT)?.position()
}
