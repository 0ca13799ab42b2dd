//! The flags of the last run, which `decree init --from-dev` deploys.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::options::{Options, Rule, SpecFlags};
use super::state::write;

const FILE: &str = "flags.json";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    flags: Vec<String>,
}

/// What a run has set on top of its manifests, if it had any.
#[derive(Debug)]
pub(crate) struct LastRun {
    pub(crate) rules: Vec<Rule>,
    fields: SpecFlags,
    pub(crate) has_manifest: bool,
    pub(crate) has_state_in_dir: bool,
    pub(crate) stores_usual_credentials: bool,
}

pub(super) fn save(state_dir: &Path, flags: &[String]) -> Result<()> {
    write(state_dir, FILE, &Saved { format: FORMAT, flags: flags.to_vec() })
        .with_context(|| format!("cannot write {FILE}"))
}

impl LastRun {
    pub(crate) fn read(state_dir: &Path) -> Result<Self> {
        let read = || {
            let saved: Saved = serde_json::from_slice(&std::fs::read(state_dir.join(FILE))?)?;
            ensure!(saved.format == FORMAT, "another version of decree wrote it");
            let words: Vec<&str> = saved.flags.iter().map(String::as_str).collect();
            // A run with --run has no command, and any other needs one.
            let options =
                Options::of(&words).or_else(|_| Options::of(&[&words[..], &["--", "COMMAND"]].concat()))?;
            Ok(Self {
                has_manifest: !options.filename.is_empty() || options.from.is_some(),
                has_state_in_dir: options.state_in_dir,
                stores_usual_credentials: options.stores_usual_credentials(),
                rules: options.replicate,
                fields: options.fields,
            })
        };
        read().with_context(|| {
            format!("cannot read the last run's settings in {}. Run decree dev first", state_dir.display())
        })
    }

    /// The run's flags, followed by `later` ones, which take precedence.
    pub(crate) fn fields_with(&self, later: &SpecFlags) -> SpecFlags {
        let run = self.fields.clone();
        let later = later.clone();
        let mut upstream = run.upstream;
        upstream.retain(|old| later.upstream.iter().all(|new| new.name != old.name));
        SpecFlags {
            digest: later.digest.or(run.digest),
            deterministic: later.deterministic.or(run.deterministic),
            store_header: [run.store_header, later.store_header].concat(),
            drop_header: [run.drop_header, later.drop_header].concat(),
            pass_through: [run.pass_through, later.pass_through].concat(),
            digest_ignore: [run.digest_ignore, later.digest_ignore].concat(),
            except: [run.except, later.except].concat(),
            key: later.key.or(run.key),
            concurrency: later.concurrency.or(run.concurrency),
            cancel: [run.cancel, later.cancel].concat(),
            cancel_on_disconnect: later.cancel_on_disconnect.or(run.cancel_on_disconnect),
            state_check: later.state_check.or(run.state_check),
            state_check_ignore: [run.state_check_ignore, later.state_check_ignore].concat(),
            snapshot_exclude: [run.snapshot_exclude, later.snapshot_exclude].concat(),
            pin_sqlite: run.pin_sqlite || later.pin_sqlite,
            handover: run.handover || later.handover,
            first_pod: run.first_pod || later.first_pod,
            upstream: [upstream, later.upstream].concat(),
            record: [run.record, later.record].concat(),
            stream: [run.stream, later.stream].concat(),
            allow_direct: [run.allow_direct, later.allow_direct].concat(),
            upstream_header: [run.upstream_header, later.upstream_header].concat(),
            upstream_proxy: [run.upstream_proxy, later.upstream_proxy].concat(),
            upstream_sigv4: [run.upstream_sigv4, later.upstream_sigv4].concat(),
        }
    }
}
