//! The recipes for Drools and LangChain4j, through a kill, a snapshot restore and a handover.

use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::util::threads::join;
use serde_json::json;

use super::{RUNNING, Recipes, wait_output};
use crate::applications::java::lifecycle;
use crate::applications::send;
use crate::applications::session::{Session, until};

/// The window of the Drools rule, in milliseconds.
const WINDOW: u64 = 5000;
const USERS: [&str; 4] = ["ann", "bob", "cem", "dan"];
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a JDK and Drools: cargo verify --full"]
fn drools_on_the_wall_clock_stays_equal_and_expires_events_by_log_time() -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let recipes = Recipes::java()?;
    pass_replay_check(&recipes, "Drools", |session| pay(session, 0))?;
    let session = start_for_lifecycle(&recipes, "Drools")?;
    let ledger = lifecycle::check(&session, |round| pay(&session, round))?;
    ensure_verdicts_follow_times(&ledger)
}

/// Sends a round of payments, and returns their IDs.
fn pay(session: &Session, round: usize) -> Result<Vec<String>> {
    let pay_with = |card: &str, id: String| {
        let (_, payment) = session.write("POST", "/payments", &id, card)?;
        anyhow::Ok(payment.split(' ').next().unwrap_or_default().to_owned())
    };
    let mut ids = Vec::new();
    if round == 0 {
        // A replay delivers this card's two payments without the pause.
        ids.push(pay_with("slow", "first".into())?);
        std::thread::sleep(Duration::from_millis(WINDOW + 1000));
    }
    for (number, card) in ["slow", "fast", "fast"].into_iter().enumerate() {
        ids.push(pay_with(card, format!("{round}-{number}"))?);
    }
    Ok(ids)
}

/// Checks that exactly those payments are suspicious whose card has another one within the window.
fn ensure_verdicts_follow_times(ledger: &str) -> Result<()> {
    let mut payments = Vec::new();
    for line in ledger.lines() {
        let [id, time, verdict, card] = line.split(' ').collect::<Vec<_>>()[..] else { bail!("read {line}") };
        payments.push((id, time.parse::<u64>()?, verdict, card));
    }
    for (id, time, verdict, card) in &payments {
        let others = payments.iter().filter(|other| other.0 != *id && other.3 == *card);
        let gap = others.map(|other| other.1.abs_diff(*time)).min().context("find another payment")?;
        ensure!(gap == WINDOW || (*verdict == "suspicious") == (gap < WINDOW), "{id} is wrong in\n{ledger}");
    }
    ensure!(ledger.contains("suspicious") && ledger.contains("approved"), "{ledger}");
    Ok(())
}

#[test]
#[ignore = "needs a JDK and LangChain4j: cargo verify --full"]
fn langchain4j_with_keys_stays_equal_and_repeats_no_model_call() -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let recipes = Recipes::java()?;
    let flags = "--deterministic java --key segment:2 --no-reorder";
    recipes.replace("README.md", "--deterministic java", flags)?;
    pass_replay_check(&recipes, "LangChain4j", |session| chat_at_once(&recipes, session, 0))?;
    let session = start_for_lifecycle(&recipes, "LangChain4j")?;
    let mut messages = 0;
    let state = lifecycle::check(&session, |round| {
        messages += USERS.len();
        chat_at_once(&recipes, &session, round)
    })?;
    let bookings = state.matches("booking ").count();
    ensure!(bookings == 3 * messages, "{bookings} bookings in {state}");
    let calls = recipes.model_calls()?;
    ensure!(calls == 2 * messages as u64, "{calls} model calls for {messages} messages");
    Ok(())
}

/// Sends a message from each user, and returns the answers. The model responds only once all of them wait for it.
fn chat_at_once(recipes: &Recipes, session: &Session, round: usize) -> Result<Vec<String>> {
    let model = recipes.model_url()?;
    let expected = recipes.model_calls()? + USERS.len() as u64;
    let chat = |user: &str| {
        let request = Request {
            method: "POST",
            path: format!("/chat/{user}"),
            id: Some(format!("{user}-{round}")),
            headers: vec![("content-type", "application/json".to_owned())],
            body: json!({"message": "Rome Lima Bern"}).to_string(),
        };
        let reply = Client::with_timeout(&session.url, TIMEOUT).send_acknowledged(&request, TIMEOUT)?;
        anyhow::Ok(serde_json::from_value(reply.json()?["answer"].take())?)
    };
    send(&model, "PUT", "/pause", &[], "true")?;
    std::thread::scope(|scope| {
        let clients = USERS.map(|user| scope.spawn(move || chat(user)));
        let waiting =
            until("a call for every user", || Ok((recipes.model_calls()? >= expected).then_some(())));
        send(&model, "PUT", "/pause", &[], "false")?;
        waiting?;
        clients.into_iter().map(|client| join(client)?).collect()
    })
}

/// Runs the recipe with `--check-replay`, as its README does.
fn pass_replay_check(
    recipes: &Recipes,
    heading: &str,
    write: impl FnOnce(&Session) -> Result<Vec<String>>,
) -> Result<()> {
    let mut session = recipes.start(heading)?;
    write(&session)?;
    ensure!(session.interrupt()?, "the replay check failed");
    wait_output(&session, "replay check passed")
}

/// Starts the recipe with an empty log, and with the flags that [`lifecycle::check`] needs.
fn start_for_lifecycle(recipes: &Recipes, heading: &str) -> Result<Session> {
    recipes.replace("README.md", "--check-replay", "--handover --reset")?;
    recipes.start(heading)
}
