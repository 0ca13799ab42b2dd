//! `--from-dev`: deploys the settings that the last `decree dev` has tested.

use anyhow::{Result, ensure};

use super::input::Input;
use super::options::Options;
use crate::dev::last_run::LastRun;

/// Returns `options` with the flags of `run`. `has_volume` is whether the workload gives the class a snapshot volume.
pub(super) fn merge(
    options: &Options,
    run: &LastRun,
    input: &Input,
    has_volume: bool,
    notes: &mut Vec<String>,
) -> Result<Options> {
    ensure!(
        !run.has_manifest || !input.engine.is_null(),
        "the last run had an engine's manifest or an export. Pass that manifest with -f too."
    );
    ensure!(
        !run.has_state_in_dir
            || has_volume
            || input.engine["spec"]["agents"][0]["snapshot"]["volume"].is_object(),
        "the last run had --state-in-dir, but the application has no claim for those files. Mount one \
         PersistentVolumeClaim where it keeps them."
    );
    let mut merged = options.clone();
    merged.fields = run.fields_with(&options.fields);
    if run.stores_usual_credentials {
        // Without --own-login, that header has a ServiceAccount's token, which is not the application's.
        merged.fields.store_usual_credentials(if options.own_login { &[] } else { &["Authorization"] });
        notes.push(
            "As in decree dev, writes keep their cookies and API keys (storeHeaders), so the log, its snapshots and its \
             exports hold those. If the application needs none, move them to dropHeaders."
                .into(),
        );
    }
    merged.replicate = run.rules.clone();
    merged.replicate.extend(options.replicate.iter().filter(|rule| !run.rules.contains(rule)).cloned());
    Ok(merged)
}
