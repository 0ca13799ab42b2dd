//! `cargo quickstart`: replicates the `credit` example, kills the leader under load, and checks that all replicas
//! agree and that every payment was decided once.

mod session;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;

use session::{Session, until};

const RULE: &str = "PUT,POST /";
const CLIENTS: usize = 4;
const PAYMENTS: usize = 300;
const ACCOUNTS: [&str; 3] = ["ann", "bob", "eve"];

fn main() -> Result<()> {
    // Cargo puts examples in a directory next to the binaries.
    let executable = std::env::current_exe()?;
    let credit = executable.with_file_name("credit");
    let decree = executable.with_file_name("../decree").canonicalize()?;
    let state = tempfile::tempdir()?;

    println!("1. Starting three copies of a credit service that keeps its accounts in memory.\n");
    println!("$ decree dev --replicate '{RULE}' -- credit");
    let arguments = ["--replicate", RULE, "--", credit.to_str().context("the path is not UTF-8")?];
    let session = Session::start(&decree, state.path(), &arguments, true)?;

    println!("\n2. Sending {PAYMENTS} payments from {CLIENTS} clients, and killing the leader meanwhile.\n");
    let longest = pay_and_kill_leader(&session)?;
    let replicas = session.settled()?;
    until("the report of the rebuild", || Ok(session.output().contains("ready again").then_some(())))?;
    println!("All {PAYMENTS} payments got a decision. The longest wait was {longest:.1?}.");

    println!("\n3. Asking each copy directly.\n");
    println!("AGENT     APPROVED   DECLINED   SPENT   POSITION   DIGEST");
    let mut states = Vec::new();
    for (agent, replica) in replicas {
        let accounts = agent.get("/accounts")?;
        let [approved, declined, spent] =
            ["approved", "declined", "spent"].map(|field| sum(&accounts, field));
        let digest = replica["digest"]["hash"].as_str().context("no digest")?.to_owned();
        let position = replica["position"].to_string();
        println!("{:9} {approved:<10} {declined:<10} {spent:<7} {position:10} {digest:.12}", agent.name);
        ensure!(approved + declined == PAYMENTS as u64, "{} lost or repeated a payment", agent.name);
        states.push((accounts, digest));
    }
    ensure!(states.windows(2).all(|pair| pair[0] == pair[1]), "the replicas differ");
    println!("\nAll replicas agree, and each payment was decided exactly once.\n");
    drop(session);
    print_next_steps(&decree);
    Ok(())
}

/// Returns the longest time that a client waited for a decision.
fn pay_and_kill_leader(session: &Session) -> Result<Duration> {
    let next = AtomicUsize::new(0);
    let client = || {
        let mut longest = Duration::ZERO;
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= PAYMENTS {
                return Ok(longest);
            }
            if number == PAYMENTS / 3 {
                kill_leader(session)?;
            }
            let started = Instant::now();
            let path = format!("/payments/{}", ACCOUNTS[number % ACCOUNTS.len()]);
            let (status, body) =
                session.write("POST", &path, &number.to_string(), &(1 + number % 29).to_string())?;
            ensure!(status == 200, "payment {number} failed: {status} {body}");
            longest = longest.max(started.elapsed());
        }
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        clients.into_iter().try_fold(Duration::ZERO, |longest, client| {
            Ok(longest.max(client.join().map_err(|_| anyhow!("a client panicked"))??))
        })
    })
}

fn kill_leader(session: &Session) -> Result<()> {
    let is_leader =
        |agent: &session::Agent| agent.status().is_ok_and(|status| status["group"]["role"] == "Leader");
    let leader = until("a leader", || Ok(session.agents()?.into_iter().find(is_leader)))?;
    println!("Killing the sidecar and the application of {} with SIGKILL.", leader.name);
    leader.kill()
}

fn sum(accounts: &Value, field: &str) -> u64 {
    accounts.as_object().into_iter().flatten().filter_map(|(_, account)| account[field].as_u64()).sum()
}

fn print_next_steps(decree: &Path) {
    // Not through `PATH`, where this reduced build would hide an installed one.
    let decree = decree.display();
    println!(
        "\nTo try your own application, name the requests that change its state and give it {{port}} or $PORT:\n\n  \
         \"{decree}\" dev --replicate 'POST,PUT,DELETE /' -- ./your-app --port '{{port}}'\n\n\
         Then send requests to http://127.0.0.1:8080. See docs/getting-started.md.\n\
         For manifests, exports and clusters, install the full command:\n\n  \
         cargo install --locked --path operator/cli"
    );
}
