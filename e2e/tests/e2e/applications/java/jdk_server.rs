//! A service on the JDK's own server, which starts quickly enough for the default tier.

use anyhow::{Result, ensure};
use decree_e2e::workload::during_reads;

use super::{ORDERS, compile, lifecycle, spawn};
use crate::applications::readers;

#[test]
#[ignore = "needs a JDK: cargo verify"]
fn the_copies_stay_equal_through_a_kill_a_restore_and_a_handover() -> Result<()> {
    let directory = tempfile::tempdir()?;
    compile(directory.path(), &[ORDERS])?;
    let session =
        spawn(directory.path(), &["--handover", "--", "java", "-cp", ".", "Orders", "{port}"])?.ready()?;
    let place = |id: String| {
        let (status, order) = session.write("POST", "/orders", &id, "")?;
        // The application has the user's own options, and does not see the hook's token.
        ensure!(status == 200 && order.ends_with("shop: Rome, decree-hook: null"), "{status} {order}");
        Ok(order)
    };
    lifecycle::check(&session, |round| {
        during_reads(&readers(&session)?, "/quote", || {
            (0..3).map(|n| place(format!("{round}-{n}"))).collect()
        })
    })?;
    Ok(())
}
