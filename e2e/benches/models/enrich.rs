//! The rate of commands with `enrich`, beside the rate without a model.

use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::rates::Rates;
use decree_bench::rounds::PAYLOAD;
use decree_bench::sidecars::Group;
use serde_json::{Value, json};

use crate::model::Model;

pub(crate) async fn run(rates: &Rates, sidecar: &Path, model: &Model) -> Result<()> {
    let start = async |enrich: Value| {
        let features = json!({"upstreams": [model.upstream()], "proxies": {"bench": {"enrich": enrich}}});
        Group::start(sidecar, &features).await
    };
    let body = Bytes::from(json!({"note": "x".repeat(PAYLOAD - r#"{"note":""}"#.len())}).to_string());
    let apply = async |group: &Group, load| group.post("/v1/commands", &body, load).await;
    let plain = start(json!([])).await?;
    let generate = json!([{"into": "/id", "generate": "UUID"}, {"into": "/time", "generate": "Time"}]);
    let consult = json!([{"into": "/risk", "upstream": "model"}]);
    for (work, enrich) in
        [("Enriched with a UUID and the time", generate), ("Enriched by the model", consult)]
    {
        let enriched = [("Decree", start(enrich).await?)];
        rates.compare(work, &enriched, apply, "Not enriched", async |load| apply(&plain, load).await).await?;
    }
    println!(
        "\nThe model's latency alone limits each client to {:.0} commands a second.",
        model.delay.as_secs_f64().recip()
    );
    Ok(())
}
