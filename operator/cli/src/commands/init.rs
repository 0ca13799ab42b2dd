//! `decree init`: turns a workload's manifests into a Kustomize directory with a production engine.

use anyhow::{Context, Result, anyhow, bail};
use decree_crds::DecisionEngine;
use serde_json::{Value, json};

mod application;
mod dependents;
mod deployment;
mod directory;
mod engine;
mod from_dev;
mod input;
mod metrics;
mod names;
mod options;
mod policies;
mod security;
mod services;
mod state_volume;
mod stateful_set;
mod template;
mod writers;

use crate::dev::last_run::LastRun;
use crate::manifest::production::{self, Installation, admission};
use crate::manifest::{self, KUSTOMIZATION, Object};
use crate::util::output;
use application::Application;
use input::Input;
pub(crate) use options::Options;

pub(crate) fn run(namespace: Option<&str>, options: &Options) -> Result<()> {
    let mut notes = Vec::new();
    let mut input = Input::read(namespace, options, &mut notes)?;
    let title = input.workload.title();
    let unfit = || format!("cannot convert {title}");
    let application = Application::find(&input, options).with_context(unfit)?;
    state_volume::ensure_decided(&input, &application, options).with_context(unfit)?;

    let mut service = None;
    let mut client_rules = Vec::new();
    if input.is_proxied() {
        metrics::redirect(&mut input, application.port, &mut notes);
        service = services::redirect(&mut input, &application, &mut notes);
        client_rules = policies::redirect(&mut input, application.port, &mut notes);
    }
    let volume = state_volume::choose(&input, &application, &mut notes);
    if volume.is_some() {
        state_volume::set_user(&mut input, &application, &mut notes);
    }
    let options = &match options.from_dev.as_deref().map(LastRun::read).transpose()? {
        Some(run) => from_dev::merge(options, &run, &input, volume.is_some(), &mut notes)?,
        None => options.clone(),
    };
    let (engine, mut related) = engine::build(&input, &application, service, volume, options, &mut notes)?;
    let mut valid = engine
        .engine()
        .map_err(|errors| anyhow!("the engine would be invalid:\n  {}", errors.join("\n  ")))
        .with_context(unfit)?;
    valid.metadata.namespace = Some(input.namespace.clone());
    notes.extend(manifest::warnings(&valid));

    convert_workload(&mut input, &engine.value["spec"], &mut notes);
    if options.restricted {
        let pod = &mut input.workload.value["spec"]["template"]["spec"];
        security::restrict(pod, &mut notes).with_context(unfit)?;
    }
    ensure_admitted(&valid, &input.workload).with_context(unfit)?;
    let installation = Installation::in_namespace(&options.operator_namespace);
    let added = policies::complete(&input, &valid, &related, &installation, client_rules, &mut notes);
    related.extend(added);

    let mut files = vec![
        ("engine.yaml", related.into_iter().chain([engine]).collect::<Vec<_>>()),
        ("workload.yaml", vec![input.workload]),
        ("resources.yaml", input.others),
    ];
    files.retain(|(_, objects)| !objects.is_empty());
    let resources: Vec<_> = files.iter().map(|(name, _)| *name).collect();
    let value = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": KUSTOMIZATION,
        "namespace": input.namespace, "resources": resources,
    });
    files.push(("kustomization.yaml", vec![Object { source: String::new(), value }]));
    directory::write(&options.dir, &files)?;

    let objects: Vec<_> = files.into_iter().flat_map(|(_, objects)| objects).collect();
    if let Some(voters) = production::dedicated_voters(&valid, &objects, &installation) {
        notes.push(format!(
            "The operator runs voters for the log: {} with a claim of {} each (the group's spec.storage). Each of your \
             pods keeps a copy, by default in an emptyDir of 1Gi. See docs/reference/limits.md#sizing.",
            voters.count, voters.size
        ));
    }
    let dir = options.dir.display();
    output::line(&format!(
        "Wrote engine {}/{} to {dir}.\n\nBefore you apply it:",
        input.namespace, input.name
    ));
    for note in notes {
        output::line(&format!("  - {note}"));
    }
    for finding in production::check(&valid, &objects, &installation) {
        output::line(&finding.to_string());
    }
    let mut validate = format!("decree validate --production -f {dir}");
    if options.operator_namespace != Installation::USUAL_NAMESPACE {
        validate += &format!(" --operator-namespace {}", options.operator_namespace);
    }
    output::line(&format!("\nThen run:\n  {validate}\n  kubectl apply -k {dir}"));
    Ok(())
}

/// `engine` is the engine's spec.
fn convert_workload(input: &mut Input, engine: &Value, notes: &mut Vec<String>) {
    dependents::warn_of_cpu_scaling(input, notes);
    if stateful_set::is_needed(&input.workload, engine) {
        dependents::convert(input, notes);
        stateful_set::convert(input, engine, notes);
    } else {
        deployment::advise(input, engine, notes);
    }
    template::convert(input, engine);
    state_volume::convert(input, engine, notes);
}

/// A volume that outlives the pod is only reported, because a field of the engine may resolve it.
fn ensure_admitted(engine: &DecisionEngine, workload: &Object) -> Result<()> {
    match admission::check(engine, workload) {
        Some(finding) if finding.reason.as_deref() == Some(admission::PODS_REJECTED) => {
            bail!("{}", finding.fix.unwrap_or(finding.message))
        }
        _ => Ok(()),
    }
}
