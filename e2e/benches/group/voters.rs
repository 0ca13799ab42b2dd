//! Applied commands in three pods with three dedicated voters, against three pods that vote.

use std::time::Duration;

use anyhow::Result;
use decree_bench::builds::Build;
use decree_bench::http::json_payload;
use decree_bench::rates::Rates;
use decree_bench::rounds::{MEMBERS, PAYLOAD};
use decree_bench::sidecars::Group;
use decree_e2e::util::usage;
use tokio::time::sleep;

/// Longer than the interval at which a sidecar returns free memory to the kernel.
const REST: Duration = Duration::from_secs(12);

/// The clients are spread over the pods, as a Service spreads them. A single one uses the baseline's leader.
pub(crate) async fn compare(rates: &Rates, builds: &[Build]) -> Result<()> {
    let rates = Rates { is_spread: true, ..rates.clone() };
    let sidecars = [builds[0].program.as_path(); MEMBERS];
    let (voting, _) = Group::start_with_learners(&sidecars, |config| config).await?;
    let mut groups = Vec::new();
    for build in builds {
        let group = Group::start_with_dedicated_voters(&build.program, MEMBERS).await?;
        groups.push((build.name.as_str(), group));
    }
    let (_, tested) = &groups[0];
    let fresh = idle_memory(tested).await?;

    let payload = json_payload(PAYLOAD);
    let apply = async |group: &Group, load| group.post("/v1/commands", &payload, load).await;
    let apply_in_voting_pods = async |load| voting.post("/v1/commands", &payload, load).await;
    rates
        .compare("Applied with dedicated voters", &groups, apply, "pods that vote", apply_in_voting_pods)
        .await?;

    let after_load = idle_memory(tested).await?;
    println!(
        "\nResident memory of the idle voters, leader first: {fresh} when new; {after_load} after the load"
    );
    Ok(())
}

async fn idle_memory(group: &Group) -> Result<String> {
    sleep(REST).await;
    let mut sizes = Vec::new();
    for pid in group.pids().into_iter().take(MEMBERS) {
        sizes.push(format!("{:.1} MiB", usage::resident_kib(pid)? as f64 / 1024.0));
    }
    Ok(sizes.join(", "))
}
