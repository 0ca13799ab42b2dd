//! Finds and diagnoses the engines on a cluster, for `decree check`, `decree status` and the web page.

use anyhow::Result;
use decree_crds::DecisionEngine;
use kube::Api;
use kube::api::ListParams;

pub(crate) mod engine;
pub(crate) mod finding;
mod pod;
mod sizing;

use super::cluster::{Cluster, refusal_code};
use crate::render::diagnosis::PROBLEMS;
use finding::Finding;

/// The engines in all namespaces, or in one if that was asked for or is all that the user may list. Also returns that
/// one namespace.
pub(crate) async fn engines<'a>(
    cluster: &'a Cluster,
    findings: &mut Vec<Finding>,
) -> Result<(Vec<DecisionEngine>, Option<&'a str>)> {
    let list = async |api: Api<DecisionEngine>| match cluster.call(api.list(&ListParams::default())).await {
        // The missing CRD is reported with the installation.
        Err(error) if refusal_code(&error) == Some(404) => Ok(Vec::new()),
        engines => engines.map(|engines| engines.items),
    };
    if !cluster.is_scoped {
        match list(Api::all(cluster.client.clone())).await {
            Err(error) if refusal_code(&error) == Some(403) => {
                findings.push(Finding::unchecked("other namespaces", PROBLEMS, &error))
            }
            engines => return Ok((engines?, None)),
        }
    }
    Ok((list(cluster.api(&cluster.namespace)).await?, Some(cluster.namespace.as_str())))
}
