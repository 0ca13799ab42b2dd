//! Reads and writes the `DecisionEngine` itself, bypassing the watch cache.

use decree_crds::DecisionEngine;
use decree_crds::engine::status::DecisionEngineStatus;
use decree_wire::position::EngineName;
use kube::api::{Patch, PatchParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};

use crate::controller::api::{self, Error};
use crate::controller::context::Context;
use crate::kubernetes::finalizers;

/// Reads the engine from the API server. Returns `None` if it is gone.
pub(super) async fn read_engine(
    name: &EngineName,
    context: &Context,
) -> Result<Option<DecisionEngine>, Error> {
    let engines = Api::<DecisionEngine>::namespaced(context.client.clone(), &name.namespace);
    api::with_timeout(engines.get_opt(&name.name)).await
}

/// Adds or removes the engine's finalizer. Succeeds if the engine is gone.
pub(super) async fn finalizer(
    name: &EngineName,
    object: &DecisionEngine,
    add: bool,
    context: &Context,
) -> Result<(), Error> {
    let Some(patch) = finalizers::patch(object, add) else { return Ok(()) };
    let engines = Api::<DecisionEngine>::namespaced(context.client.clone(), &name.namespace);
    let parameters = PatchParams::default();
    let patch = Patch::Json::<()>(patch);
    if let Some(written) = api::unless_gone(engines.patch(&name.name, &parameters, &patch)).await? {
        context.engine_cache().record_write(name, api::version(&written));
    }
    Ok(())
}

/// Writes the engine's status. Does nothing if the engine was recreated under
/// the same name in the meantime, because the new one has a different log.
///
/// # Errors
/// Fails if the request fails or times out. Succeeds if the engine is gone.
pub async fn status(
    name: &EngineName,
    object: &DecisionEngine,
    status: &DecisionEngineStatus,
    context: &Context,
) -> Result<(), Error> {
    let current = context.stores.engines.get(&ObjectRef::new(&name.name).within(&name.namespace));
    if current.is_some_and(|current| current.uid() != object.uid()) {
        return Ok(());
    }
    let updated = Box::new(DecisionEngine { status: Some(status.clone()), ..object.clone() });
    if let Some(written) = api::apply_status(&*updated, context).await? {
        context.engine_cache().record_write(name, api::version(&written));
    }
    Ok(())
}
