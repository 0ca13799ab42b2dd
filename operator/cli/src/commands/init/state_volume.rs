//! Gives each pod its own claim for the application's files. Pods that share one would overwrite each other's state.

use anyhow::{Result, ensure};
use decree_operator::admission::inject::sidecar::USER;
use serde_json::{Value, json};

use super::application::Application;
use super::input::{Input, remove};
use super::options::Options;
use super::stateful_set::claim_template;
use crate::manifest::workload::{has_claim_template, items, items_mut, named, pod_spec, text};

/// The volume that should become `snapshot.volume`: the application's only writable claim, if the class has no other
/// kind of snapshot.
pub(super) fn choose(input: &Input, application: &Application, notes: &mut Vec<String>) -> Option<String> {
    let class = &input.engine["spec"]["agents"][0];
    let compacts = items(&class["replicate"]["rules"]).iter().any(|rule| rule["compact"] == true);
    if class["snapshot"].is_object() || compacts {
        return None;
    }
    match writable_claims(input, application).as_slice() {
        [] => None,
        [name] => {
            notes.push(format!(
                "Volume {name} is taken for the application's state (snapshot.volume), so each new pod erases and \
                 restores it. If the application only reads it, mount it with readOnly: true and run this again."
            ));
            Some((*name).to_owned())
        }
        several => {
            notes.push(format!(
                "The application writes to several claims ({}), but its state must be on one. Mount that with a \
                 subPath for each directory, and run this again.",
                several.join(", ")
            ));
            None
        }
    }
}

/// The names of the volumes with a claim that the application may keep its state on.
fn writable_claims<'a>(input: &Input, application: &'a Application) -> Vec<&'a str> {
    let scratch = items(&input.engine["spec"]["agents"][0]["app"]["scratch"]);
    let mut names = Vec::new();
    for mount in items(&application.container["volumeMounts"]) {
        let name = text(&mount["name"]);
        let is_claim = has_claim_template(&input.workload, name) || shared_claim(input, name).is_some();
        if is_claim
            && mount["readOnly"] != true
            && !scratch.contains(&mount["name"])
            && !names.contains(&name)
        {
            names.push(name);
        }
    }
    names
}

/// Fails unless the user has said what becomes of the data on the application's claims.
pub(super) fn ensure_decided(input: &Input, application: &Application, options: &Options) -> Result<()> {
    let claims = writable_claims(input, application);
    let is_decided = options.adopt || options.start_empty || input.engine["spec"]["import"].is_object();
    ensure!(
        claims.is_empty() || is_decided,
        "the engine's pods would start without the data on volume {}, and its clients would reach those. To keep the \
         data, pass --adopt and import it. If there is none to keep, pass --start-empty.",
        claims.join(", ")
    );
    Ok(())
}

/// The sidecar must run as the owner of the files, and an image's own user is not visible in the manifests.
pub(super) fn set_user(input: &mut Input, application: &Application, notes: &mut Vec<String>) {
    let owners = [&application.container, pod_spec(&input.workload)];
    if owners.iter().any(|owner| !owner["securityContext"]["runAsUser"].is_null()) {
        return;
    }
    let name = text(&application.container["name"]);
    for container in items_mut(input.workload.value.pointer_mut("/spec/template/spec/containers")) {
        if container["name"] == name {
            container["securityContext"]["runAsUser"] = json!(USER);
        }
    }
    notes.push(format!(
        "Container {name} now runs as user {USER}, because the sidecar must know who owns the files. If the image \
         needs its own user, put that number into runAsUser in workload.yaml. On OpenShift, remove the field."
    ));
}

/// Replaces the claim behind the class's `snapshot.volume` with a claim template. `engine` is the engine's spec.
pub(super) fn convert(input: &mut Input, engine: &Value, notes: &mut Vec<String>) {
    let Some(name) = engine["agents"][0]["snapshot"]["volume"]["name"].as_str() else { return };
    notes.push(format!(
        "The application must write each change to volume {name} before it responds. A restore or a handover loses \
         what it saves on a timer or at SIGTERM, and a cluster cannot detect that in time. Test it with `decree dev \
         --state-in-dir --check-replay`."
    ));
    if engine["agents"][0]["snapshot"]["volume"]["pinSqlite"].is_null() {
        notes.push(format!(
            "A snapshot pauses commands while it reads volume {name}. If that holds a large SQLite database, use WAL \
             mode and consider --pin-sqlite. See docs/how-to/snapshots.md#pin-a-sqlite-database."
        ));
    }
    if has_claim_template(&input.workload, name) {
        notes.push(format!(
            "The sidecar refuses claims of template {name} that hold files from before Decree. Export the files as in \
             docs/how-to/adopt.md#a-persistentvolumeclaim, and rename the template and its volume."
        ));
        return;
    }
    let Some(claim) = shared_claim(input, name).map(str::to_owned) else { return };
    let old = input.others.iter().find(|old| old.kind() == "PersistentVolumeClaim" && old.name() == claim);
    let template = claim_template(name, old.map_or(&Value::Null, |old| &old.value["spec"]));
    notes.push(format!(
        "Each pod claims its own {} for volume {name}, and none mounts PersistentVolumeClaim {claim}. Keep that claim \
         until you have moved its files with `decree export --from-files` and `decree import`, as in \
         docs/how-to/adopt.md#a-persistentvolumeclaim.",
        template["spec"]["resources"]["requests"]["storage"].to_string().trim_matches('"')
    ));

    let spec = &mut input.workload.value["spec"];
    let mut templates = items(&spec["volumeClaimTemplates"]).to_vec();
    templates.push(template);
    spec["volumeClaimTemplates"] = templates.into();
    let pod = &mut spec["template"]["spec"];
    let mut volumes = items(&pod["volumes"]).to_vec();
    volumes.retain(|volume| volume["name"] != name);
    if volumes.is_empty() {
        remove(pod, "", &["volumes"]);
    } else {
        pod["volumes"] = volumes.into();
    }
}

/// The name of the claim behind a pod volume, if it is writable.
fn shared_claim<'a>(input: &'a Input, volume: &str) -> Option<&'a str> {
    let source = &named(&pod_spec(&input.workload)["volumes"], volume)?["persistentVolumeClaim"];
    if source["readOnly"] == true { None } else { source["claimName"].as_str() }
}
