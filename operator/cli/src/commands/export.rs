//! `decree export`: writes an engine's history, or an application's existing data, to one file.

use std::io::PipeWriter;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_sidecar::backup::{self, Summary};
use decree_wire::document::snapshots::Provider;
use decree_wire::position::EngineName;

use crate::util::signals::signaled;

mod aws;
mod cluster;
mod destination;
mod links;
mod options;
mod seed;
mod state_dir;

use crate::client::cluster::Target;
use crate::commands::inspect;
use crate::manifest::portable;
use crate::util::output;
use destination::Destination;
pub(crate) use options::Options;
use options::Source;

pub(crate) async fn run(target: &Target, options: &Options) -> Result<()> {
    let signaled = signaled()?;
    let finished = tokio::select! {
        result = Box::pin(export(target, options)) => Some(result),
        () = signaled => None,
    };
    let Some(result) = finished else {
        // The temporary files are deleted by now. Returning would wait for threads that cannot be canceled.
        output::note("error: the export was interrupted");
        std::process::exit(1);
    };
    output::note(&inspect::describe(&result.context("cannot export")?));
    output::note(
        "warning: the export is as sensitive as the log. It holds the application's data, and any credentials in \
         its commands.",
    );
    Ok(())
}

async fn export(target: &Target, options: &Options) -> Result<Summary> {
    let source = options.source()?;
    let destination = Destination::new(&options.output)?;
    if let Source::Seed(seed) = &source {
        ensure!(
            !destination.is_within(seed.path()),
            "writing the export would change {}. Pass an -o outside it.",
            seed.path().display()
        );
    }
    let scratch = destination.scratch()?;
    destination.write(|out| Box::pin(produce(target, options, source, scratch.path(), out))).await
}

async fn produce(
    target: &Target,
    options: &Options,
    source: Source,
    scratch: &Path,
    out: PipeWriter,
) -> Result<()> {
    let mut request =
        backup::Request { until: options.until, since: options.since, ..backup::Request::default() };
    match source {
        Source::Engine(name) => {
            let engine = Box::pin(cluster::Engine::find(target, &name)).await?;
            request.spec = Some(portable::spec(engine.object()));
            Box::pin(engine.export(request, options.pod.as_deref())).await?.copy_to(out).await
        }
        Source::Bucket(name, mut s3) => {
            let namespace = target.namespace().context("--bucket needs the engine's namespace. Pass -n.")?;
            let engine = EngineName { namespace: namespace.to_owned(), name };
            let access = match s3.provider() {
                Provider::S3 => aws::configure(&mut s3)?,
                _ => backup::BucketAccess::default(),
            };
            Ok(Box::pin(backup::export_from_bucket(&s3, access, &engine, request, scratch, out)).await?)
        }
        Source::StateDir(root) => Box::pin(state_dir::export(&root, request, scratch, out)).await,
        Source::Seed(seed) => {
            let class = options.class.clone();
            let scratch = scratch.to_owned();
            tokio::task::spawn_blocking(move || seed.write(class, &scratch, out)).await?
        }
    }
}
