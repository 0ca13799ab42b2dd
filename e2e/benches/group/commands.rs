//! Commands through the local API against puts in etcd. The applications respond immediately.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use decree_bench::builds::Build;
use decree_bench::http::json_payload;
use decree_bench::rates::Rates;
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use decree_bench::sidecars::Group;
use serde_json::json;

use crate::etcd;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    OneByOne,
    Batches,
}

pub(crate) async fn start_groups(builds: &[Build], delivery: Delivery) -> Result<Vec<(&str, Group)>> {
    start_apart(builds, delivery, Duration::ZERO).await
}

async fn start_apart(
    builds: &[Build],
    delivery: Delivery,
    round_trip: Duration,
) -> Result<Vec<(&str, Group)>> {
    let mut groups = Vec::new();
    for build in builds {
        let group = Group::start_apart(&build.program, MEMBERS, round_trip, |mut config| {
            if delivery == Delivery::Batches {
                config["classes"][0]["batch"] = json!({});
            }
            config
        });
        groups.push((build.name.as_str(), group.await?));
    }
    Ok(groups)
}

pub(crate) async fn ordered(rates: &Rates, builds: &[Build], etcd: &etcd::Cluster) -> Result<()> {
    // Batches only shorten the wait for the backlog after each turn.
    let groups = start_groups(builds, Delivery::Batches).await?;
    etcd.compare(rates, "Ordered", &groups, Group::order_only).await?;
    drop(groups);
    let groups = start_groups(builds, Delivery::OneByOne).await?;
    etcd.compare(rates, "Ordered while applying", &groups, Group::order).await
}

pub(crate) async fn applied(rates: &Rates, builds: &[Build], etcd: &etcd::Cluster) -> Result<()> {
    let payload = json_payload(PAYLOAD);
    let apply = async |group: &Group, load| group.post("/v1/commands", &payload, load).await;
    for (work, delivery) in
        [("Applied in batches", Delivery::Batches), ("Applied one by one", Delivery::OneByOne)]
    {
        etcd.compare(rates, work, &start_groups(builds, delivery).await?, apply).await?;
    }
    Ok(())
}

/// Measures applied commands with `round_trip` between the members, and clients at all of them.
pub(crate) async fn apart(rates: &Rates, builds: &[Build], etcd: &Path, round_trip: Duration) -> Result<()> {
    let rates = Rates { is_spread: true, ..rates.clone() };
    let etcd = etcd::Cluster::start(etcd, round_trip).await?;
    let groups = start_apart(builds, Delivery::Batches, round_trip).await?;
    let payload = json_payload(PAYLOAD);
    let apply = async |group: &Group, load| group.post("/v1/commands", &payload, load).await;
    etcd.compare(&rates, &format!("Applied {} ms apart", round_trip.as_millis()), &groups, apply).await
}
