//! `decree init`: turns a workload's manifests into a Kustomize directory with a production engine.

use anyhow::{Result, anyhow};
use serde_json::json;

mod application;
mod directory;
mod engine;
mod input;
mod options;
mod services;
mod stateful_set;

use crate::manifest::{self, Object, production};
use crate::util::output;
use application::Application;
use input::Input;
pub(crate) use options::Options;

pub(crate) fn run(namespace: Option<&str>, options: &Options) -> Result<()> {
    let mut notes = Vec::new();
    let mut input = Input::read(namespace, options, &mut notes)?;
    let application = Application::find(&input, options)?;
    let service = services::redirect(&mut input, &application, &mut notes);
    let (engine, related) = engine::build(&input, &application, service, options, &mut notes)?;
    let valid = engine
        .engine()
        .map_err(|errors| anyhow!("the engine would be invalid:\n  {}", errors.join("\n  ")))?;
    notes.extend(manifest::warnings(&valid.spec));
    stateful_set::convert(&mut input, &engine.value["spec"], options, &mut notes);

    let mut files = vec![
        ("engine.yaml", related.into_iter().chain([engine]).collect::<Vec<_>>()),
        ("workload.yaml", vec![input.workload]),
        ("resources.yaml", input.others),
    ];
    files.retain(|(_, objects)| !objects.is_empty());
    let resources: Vec<_> = files.iter().map(|(name, _)| *name).collect();
    let value = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
        "namespace": input.namespace, "resources": resources,
    });
    files.push(("kustomization.yaml", vec![Object { source: String::new(), value }]));
    directory::write(&options.dir, &files)?;

    let objects: Vec<_> = files.into_iter().flat_map(|(_, objects)| objects).collect();
    let dir = options.dir.display();
    output::line(&format!(
        "Wrote engine {}/{} to {dir}.\n\nBefore you apply it:",
        input.namespace, input.name
    ));
    for note in notes {
        output::line(&format!("  - {note}"));
    }
    for finding in production::check(&valid, &objects) {
        output::line(&finding.to_string());
    }
    output::line(&format!("\nThen run:\n  decree validate --production -f {dir}\n  kubectl apply -k {dir}"));
    Ok(())
}
