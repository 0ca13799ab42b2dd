//! The recipes for Drools and LangChain4j, through a kill, a snapshot restore and a handover.

use std::sync::PoisonError;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::util::threads::join;

use super::chat::{self, CITIES};
use super::model::Model;
use super::{RUNNING, Recipes, ensure_no_finding, wait_output};
use crate::applications::java::lifecycle;
use crate::applications::session::{Session, until};

/// The window of the Drools rule, in milliseconds.
const WINDOW: u64 = 5000;
const USERS: [&str; 4] = ["ann", "bob", "cem", "dan"];
const TURNS_PER_ROUND: usize = USERS.len() + 1;

#[test]
#[ignore = "needs a JDK and Drools: cargo verify --full"]
fn drools_on_the_wall_clock_stays_equal_and_expires_events_by_log_time() -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let recipes = Recipes::java()?;
    pass_replay_check(recipes.start("Drools")?, |session| pay(session, 0))?;
    prepare_lifecycle(&recipes)?;
    let session = recipes.start("Drools")?;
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
fn langchain4j_with_keys_streams_stays_equal_and_repeats_no_model_call() -> Result<()> {
    const HEADING: &str = "LangChain4j";
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let recipes = Recipes::java()?;
    let model = Model::start(&recipes)?;
    let flags = "--deterministic java --key segment:2 --no-reorder";
    recipes.replace("README.md", "--deterministic java", flags)?;
    pass_replay_check(model.start_agent(HEADING)?, |session| {
        chat::break_stream(session, &model, "/chat/ann/stream", "broken")?;
        chat_round(&model, session, 0)
    })?;
    let before = model.calls()?;
    ensure!(before == 1 + 2 * TURNS_PER_ROUND, "{before} model calls in the first run");

    prepare_lifecycle(&recipes)?;
    let session = model.start_agent(HEADING)?;
    let mut turns = 0;
    let state = lifecycle::check(&session, |round| {
        turns += TURNS_PER_ROUND;
        chat_round(&model, &session, round)
    })?;
    let bookings = state.matches("booking ").count();
    ensure!(bookings == 3 * turns, "{bookings} bookings in {state}");
    let calls = model.calls()? - before;
    ensure!(calls == 2 * turns, "{calls} model calls for {turns} turns");
    ensure_no_finding(&session)
}

#[test]
#[ignore = "needs a JDK and LangChain4j: cargo verify --full"]
fn langchain4j_stores_a_broken_answer_before_the_next_command() -> Result<()> {
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let recipes = Recipes::java()?;
    let model = Model::start(&recipes)?;
    // LangChain4j stores the partial answer after this callback returns, which is now 2 s after the response.
    let slow_callback = ".onError(error -> {
        done.completeExceptionally(error);
        try { Thread.sleep(2000); } catch (InterruptedException interrupted) {}
    })";
    recipes.replace("Assistant.java", ".onError(done::completeExceptionally)", slow_callback)?;
    pass_replay_check(model.start_agent("LangChain4j")?, |session| {
        chat::break_stream(session, &model, "/chat/ann/stream", "broken")?;
        let answer = chat::ask(&session.url, "/chat/ann", "next", "\u{a0}")?;
        for (agent, _) in session.settled()? {
            let state = agent.get("/state")?;
            let messages = state["ann"].as_array().context("find the conversation")?;
            let types: Vec<_> = messages.iter().filter_map(|message| message["type"].as_str()).collect();
            ensure!(types == ["SYSTEM", "USER", "AI", "USER", "AI"], "{}: {state}", agent.name);
            ensure!(messages[2]["text"] == "Booked", "{}: {state}", agent.name);
        }
        Ok(vec![answer])
    })
}

/// Sends a message from each user, and then a streamed one alone. Returns the answers.
///
/// Half of the users stream too. The model responds only once all of them wait for it.
fn chat_round(model: &Model<'_>, session: &Session, round: usize) -> Result<Vec<String>> {
    let expected = model.calls()? + USERS.len();
    let ask = |number: usize| {
        let path = format!("/chat/{}{}", USERS[number], ["", "/stream"][number % 2]);
        chat::ask(&session.url, &path, &format!("{round}-{number}"), CITIES)
    };
    let pause = model.pause_calls()?;
    let mut answers = std::thread::scope(|scope| -> Result<Vec<String>> {
        let clients: Vec<_> = (0..USERS.len()).map(|number| scope.spawn(move || ask(number))).collect();
        let waiting = until("a call for every user", || Ok((model.calls()? >= expected).then_some(())));
        drop(pause);
        waiting?;
        clients.into_iter().map(|client| join(client)?).collect()
    })?;
    answers.push(chat::stream(session, model, "/chat/ann/stream", &format!("{round}-alone"))?);
    Ok(answers)
}

/// Ends a run that has `--check-replay`, as in the README.
fn pass_replay_check(
    mut session: Session,
    write: impl FnOnce(&Session) -> Result<Vec<String>>,
) -> Result<()> {
    write(&session)?;
    ensure!(session.interrupt()?, "the replay check failed");
    wait_output(&session, "replay check passed")?;
    ensure_no_finding(&session)
}

/// Gives the next run an empty log, and the flags that [`lifecycle::check`] needs.
fn prepare_lifecycle(recipes: &Recipes) -> Result<()> {
    recipes.replace("README.md", "--check-replay", "--handover --reset")
}
