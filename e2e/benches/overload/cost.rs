//! Compares the rates with and without the queue, for clients in a closed loop who all get their results.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use decree_bench::clients::{Load, Sample};
use decree_bench::rates::Rates;
use decree_bench::rounds::MEMBERS;
use decree_bench::sidecars::Group;
use serde_json::{Value, json};

use crate::engine::{enable_keys, start_application};
use crate::traffic::command;

const CONCURRENCY: u32 = 64;
const KEYS: usize = 1000;
const ROUND_TRIP: Duration = Duration::from_millis(30);
/// With this, most of 256 clients wait in the queue.
const SLOW_DELIVERY: Duration = Duration::from_millis(4);

pub(crate) async fn run(rates: &Rates, sidecar: &Path) -> Result<()> {
    let compare = async |work: &str, round_trip, edit: &dyn Fn(&mut Value)| {
        let start = |has_queue: bool| {
            Group::start_apart(sidecar, MEMBERS, round_trip, move |mut config| {
                config["overload"] = json!({"queue": has_queue});
                edit(&mut config);
                config
            })
        };
        let (on, off) = tokio::try_join!(start(true), start(false))?;
        rates.compare(work, &[("Decree", on)], apply, "No queue", async |load| apply(&off, load).await).await
    };
    let batches = |config: &mut Value| config["classes"][0]["batch"] = json!({});
    let keys = |config: &mut Value| enable_keys(&mut config["group"]["fixed"]["settings"], CONCURRENCY);
    let slow_port = start_application(SLOW_DELIVERY).await?.port();
    let slow = |config: &mut Value| config["classes"][0]["port"] = json!(slow_port);
    compare("Queue, one by one", Duration::ZERO, &|_| {}).await?;
    compare("Queue, batches", Duration::ZERO, &batches).await?;
    compare("Queue, keys", Duration::ZERO, &keys).await?;
    compare("Queue, batches, 30 ms apart", ROUND_TRIP, &batches).await?;
    compare("Queue, slow, 30 ms apart", ROUND_TRIP, &slow).await
}

async fn apply(group: &Group, load: Load) -> Result<Sample> {
    let sent = AtomicUsize::new(0);
    let request = move || command(sent.fetch_add(1, Ordering::Relaxed) % KEYS);
    load.send(&group.apis(), &group.pids(), 200, request).await?.settle(&group.apis()).await
}
