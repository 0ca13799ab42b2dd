//! The steps of the payments tutorial, for the example under `decree dev` and on a cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::client::{Client, Reply, Request};
use crate::util::wait;

/// Longer than the interval of the example's schedule.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Copies the example's files to a new folder `payments` in `directory`, so that tools leave nothing in the work tree.
pub fn copy_example(directory: &Path) -> Result<PathBuf> {
    let copy = directory.join("payments");
    std::fs::create_dir(&copy)?;
    for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/payments").read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::copy(entry.path(), copy.join(entry.file_name()))?;
        }
    }
    Ok(copy)
}

/// Writes the manifest with the third class into a copy of the example, and returns its path.
pub fn write_audit_manifest(example: &Path) -> Result<PathBuf> {
    let path = example.join("with-audit.yaml");
    std::fs::write(&path, std::fs::read_to_string(example.join("engine.yaml"))?.replace("#+ ", ""))?;
    Ok(path)
}

/// A client of the rules and the learner.
#[derive(Debug)]
pub struct Payments {
    rules: Client,
    learner: Client,
    /// Every decision that the client has received, in order.
    pub decisions: Vec<Value>,
}

impl Payments {
    pub fn new(rules: Client, learner: Client) -> Self {
        Self { rules, learner, decisions: Vec::new() }
    }

    /// Both models score a payment, the rules decide on the scores, and a client can neither forge nor change them.
    pub fn check_decisions(&mut self) -> Result<()> {
        self.expect(&payment("ann", 25, 3, false), "approve", "low risk")?;
        self.expect(&payment("ann", 5000, 0, false), "challenge", "unusual payment")?;
        self.expect(&json!({"card": "ann", "amount": "much"}), "decline", "invalid payment")?;
        let mut forged = payment("ann", 900, 2000, true);
        forged["fraud"] = json!(0);
        forged["id"] = json!("forged");
        let declined = self.expect(&forged, "decline", "likely fraud")?;
        ensure!(declined["id"] != "forged", "{declined}");
        let retried = self.decide(&forged, self.decisions.len() - 1)?;
        ensure!(retried == declined, "{retried} follows {declined}");
        Ok(())
    }

    /// A confirmation lets a challenged payment pass, until the schedule removes it.
    pub fn check_expiry(&mut self) -> Result<()> {
        let risky = payment("bob", 200, 100, true);
        self.expect(&risky, "challenge", "possible fraud")?;
        // The schedule may fire between the two requests.
        wait::until("a confirmed payment", TIMEOUT, || {
            ensure!(send(&self.rules, "PUT", "/v1/data/confirmed/bob", None, &json!(200))?.status == 204);
            Ok((self.pay(&risky)?["reason"] == "confirmed by the cardholder").then_some(()))
        })?;
        let headers = vec![("decree-read", "barrier".to_owned())];
        let read =
            Request { method: "GET", path: "/v1/data/confirmed".into(), headers, ..Request::default() };
        wait::until("the expiry", TIMEOUT, || {
            Ok((self.rules.send(&read)?.json()? == json!({})).then_some(()))
        })?;
        self.expect(&risky, "challenge", "possible fraud").map(drop)
    }

    /// With the anomaly model down, the fraud model still counts, and only small payments pass.
    pub fn check_without_anomaly_model(&mut self) -> Result<()> {
        for (payment, outcome, reason) in [
            (payment("eve", 120, 3, false), "challenge", "a model is unavailable"),
            (payment("eve", 25, 3, false), "approve", "low risk"),
            (payment("eve", 900, 2000, true), "decline", "likely fraud"),
        ] {
            self.wait_decision(&payment, |decision| {
                let has_one_score =
                    decision["scores"]["fraud"].is_number() && decision["scores"]["anomaly"].is_null();
                has_one_score && decision["outcome"] == outcome && decision["reason"] == reason
            })?;
        }
        Ok(())
    }

    /// Once both models respond, a payment passes that needs both scores.
    pub fn check_with_both_models(&mut self) -> Result<()> {
        self.expect(&payment("eve", 120, 3, false), "approve", "low risk").map(drop)
    }

    /// The webhook has paid exactly the approved payments from the decision number `first` on, in order.
    pub fn check_payouts(&self, webhook: &Client, first: usize) -> Result<()> {
        let approved = self.decisions.iter().skip(first).filter(|decision| decision["outcome"] == "approve");
        let expected: Value = approved.map(|decision| decision["id"].clone()).collect();
        wait_json(webhook, "/payouts", &expected)
    }

    /// The class that has just been added counts new decisions, and no earlier one.
    pub fn check_audit(&mut self, audit: &Client) -> Result<()> {
        let first = self.decisions.len();
        let mut expected = BTreeMap::<_, u32>::new();
        self.wait_decision(&payment("ann", 25, 3, false), |decision| decision["outcome"] == "approve")?;
        for decision in &self.decisions[first..] {
            *expected.entry(decision["reason"].as_str().context("find the reason")?).or_default() += 1;
        }
        wait_json(audit, "/reasons", &json!(expected))
    }

    /// Waits until all `copies` of the learner have learned the same, once from each valid payment, and returns it.
    pub fn check_learning(&self, copies: &[Client]) -> Result<Value> {
        let valid = self.decisions.iter().filter(|decision| decision["reason"] != "invalid payment").count();
        wait::until("equal learners", TIMEOUT, || {
            let models = copies
                .iter()
                .chain([&self.learner])
                .map(|copy| copy.get_json("/model"))
                .collect::<Result<Vec<_>>>()?;
            let first = models.first().context("find a learner")?;
            ensure!(models.iter().all(|model| model == first) && first["learned"] == valid, "{models:?}");
            ensure!(first["weights"]["amount"].as_f64() > Some(0.0), "the rules stop large amounts: {first}");
            Ok(Some(first.clone()))
        })
    }

    fn expect(&mut self, payment: &Value, outcome: &str, reason: &str) -> Result<Value> {
        self.wait_decision(payment, |decision| {
            let has_scores = ["fraud", "anomaly"].iter().all(|model| decision["scores"][model].is_number());
            (has_scores || reason == "invalid payment")
                && decision["outcome"] == outcome
                && decision["reason"] == reason
        })
    }

    /// Repeats a payment, because a model can miss its time limit on a busy machine.
    fn wait_decision(&mut self, payment: &Value, is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until(format!("the expected decision on {payment}"), TIMEOUT, || {
            let decision = self.pay(payment)?;
            ensure!(is_expected(&decision), "{decision}");
            Ok(Some(decision))
        })
    }

    fn pay(&mut self, payment: &Value) -> Result<Value> {
        let decision = self.decide(payment, self.decisions.len())?;
        self.decisions.push(decision.clone());
        Ok(decision)
    }

    fn decide(&self, payment: &Value, number: usize) -> Result<Value> {
        let id = Some(format!("payment-{number}"));
        let body = json!({"input": payment});
        Ok(send(&self.rules, "POST", "/v1/data/payments/decision", id, &body)?.json()?["result"].take())
    }
}

fn wait_json(client: &Client, path: &str, expected: &Value) -> Result<()> {
    wait::until(format!("{expected} at {path}"), TIMEOUT, || {
        let found = client.get_json(path)?;
        ensure!(found == *expected, "{found}");
        Ok(Some(()))
    })
}

fn payment(card: &str, amount: u32, distance: u32, online: bool) -> Value {
    json!({"card": card, "amount": amount, "distanceKm": distance, "online": online})
}

fn send(
    client: &Client,
    method: &'static str,
    path: &str,
    id: Option<String>,
    body: &Value,
) -> Result<Reply> {
    let headers = vec![("content-type", "application/json".to_owned())];
    client
        .send_with_retries(
            &Request { method, path: path.into(), id, headers, body: body.to_string() },
            TIMEOUT,
        )
        .last
}
