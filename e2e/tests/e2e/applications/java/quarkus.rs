//! A Quarkus service, which handles commands on Netty's event loop and in several pools.

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::during_reads;

use super::{lifecycle, spawn};
use crate::applications::readers;

const ROUTES: [&str; 5] = ["worker", "event-loop", "mutiny", "future", "headers"];

#[test]
#[ignore = "needs a JDK and Quarkus: cargo verify --full"]
fn the_copies_stay_equal_through_a_kill_a_restore_and_a_handover() -> Result<()> {
    let jar = Parts::locate()?.ensure_quarkus(&Progress::new())?.display().to_string();
    let directory = tempfile::tempdir()?;
    let java = ["java", "-Dquarkus.http.host=127.0.0.1", "-Dquarkus.http.port={port}", "-jar", &jar];
    let session = spawn(directory.path(), &[&["--handover", "--"], &java[..]].concat())?.ready()?;
    let place = |route: &str, round: usize| {
        let (status, order) =
            session.write("POST", &format!("/orders/{route}"), &format!("{route}-{round}"), route)?;
        ensure!(status == 200, "{route}: {status} {order}");
        Ok(order)
    };
    let state = lifecycle::check(&session, |round| {
        during_reads(&readers(&session)?, "/quote", || {
            ROUTES.iter().map(|route| place(route, round)).collect()
        })
    })?;
    ensure!(state.contains("decree-hook: null"), "the application saw the hook's token");
    Ok(())
}
