//! Decree installs with Helm or plain `kubectl apply`, and applying it twice changes nothing.

mod images;
mod namespaces;
mod production;
mod tutorial;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::install::{self, NAMESPACE, RELEASE};
use decree_e2e::parts::progress::Progress;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use parking_lot::Mutex;
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
const CHARTS: [&str; 2] = ["decree-crds", "decree"];

/// Serializes the tests that use the cluster's only installation.
static INSTALLATION: Mutex<()> = Mutex::new(());

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_charts_pass_lint_and_render_their_values() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    for chart in CHARTS {
        cluster.helm(&["lint", "--strict", &path(chart)])?;
    }
    // A parent chart passes `enabled` when it uses this chart as a dependency.
    let rendered =
        cluster.helm(&["template", "decree-crds", &path("decree-crds"), "--set", "enabled=true"])?;
    ensure!(rendered.contains("kind: CustomResourceDefinition"), "no definitions in {rendered}");
    let values = install::values(&cluster);
    let template_as = |release: &str, more: &[&str]| {
        let chart = path("decree");
        let values = values.iter().flat_map(|value| ["--set", value.as_str()]);
        cluster.helm(
            &["template", release, &chart]
                .into_iter()
                .chain(values)
                .chain(more.iter().copied())
                .collect::<Vec<_>>(),
        )
    };
    let template = |more: &[&str]| template_as("decree", more);
    let all = "serviceMonitor.enabled=true,serviceMonitor.labels.a=b,replicas=3,priorityClassName=p,nodeSelector.a=b,\
               env[0].name=NO_PROXY,env[0].value=a,\
               webhook.port=9443,enabled=true";
    let rendered = template(&["--set", all])?;
    for part in [
        "kind: ServiceMonitor",
        "replicas: 3",
        "kind: PodDisruptionBudget",
        "aggregate-to-view",
        "pre-delete",
        "containerPort: 9443",
    ] {
        ensure!(rendered.contains(part), "no {part} in {rendered}");
    }
    for refusal in ["sidecar.istio.io/inject: \"false\"", "linkerd.io/inject: disabled"] {
        ensure!(rendered.matches(refusal).count() == 2, "{refusal} is not on both pods");
    }
    // Webhooks run in name order, and Decree's must precede service meshes for any release name.
    let named = template_as("platform", &[])?;
    let configuration = "kind: MutatingWebhookConfiguration\nmetadata:\n  name: decree-platform-decree\n";
    ensure!(named.contains(configuration), "no {configuration} in {named}");
    // OpenShift rejects user IDs outside the namespace's range.
    let named = "runAsUser";
    ensure!(rendered.contains(named), "no {named} in {rendered}");
    let rendered = template(&["--api-versions", "security.openshift.io/v1"])?;
    ensure!(!rendered.contains(named), "a {named} in {rendered}");
    ensure!(template(&["--set", "replicas=many"]).is_err(), "a value of the wrong type was accepted");
    let nameless = template(&["--set", "sidecar.image.repository="]).map_err(|error| format!("{error:#}"));
    ensure!(
        nameless.as_ref().is_err_and(|message| message.contains("set sidecar.image.repository to")),
        "without an image: {nameless:?}"
    );
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn applying_an_engine_twice_changes_nothing() -> Result<()> {
    let _guard = INSTALLATION.lock();
    TestCluster::of_test()?.in_namespace("twice", |namespace| {
        let engine = manifests::recorder_engine(namespace.cluster(), ENGINE).to_string();
        apply_server_side(namespace.cluster(), namespace.name(), &engine)?;
        let before = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let objects = ["secret", "decisionengine"];
        let versions = owned(namespace, &objects)?;
        apply_server_side(namespace.cluster(), namespace.name(), &engine)?;
        let difference = namespace.cluster().kubectl_with_input(
            &["--namespace", namespace.name(), "diff", "--server-side", "--field-manager=gitops", "-f", "-"],
            &engine,
        );
        ensure!(difference.as_ref().is_ok_and(|text| text.trim().is_empty()), "{difference:?}");
        let after = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(before["metadata"]["generation"] == after["metadata"]["generation"], "the spec was changed");
        // This change triggers a reconcile but is not part of the sidecar configuration, so the Secret must
        // stay the same.
        let patch = r#"{"spec":{"failureDetection":{"suspectAfter":4}}}"#;
        namespace.patch_engine(ENGINE, patch)?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let reconciled = owned(namespace, &objects[..1])?;
        ensure!(
            reconciled.iter().all(|(object, version)| versions.get(object) == Some(version)),
            "{versions:?}, {reconciled:?}"
        );
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn decree_installs_with_plain_kubectl_apply_as_well_as_with_helm() -> Result<()> {
    let _guard = INSTALLATION.lock();
    let cluster = TestCluster::of_test()?;
    ensure_working(&cluster, "by-helm")?;
    cluster.helm(&["uninstall", RELEASE, "--namespace", NAMESPACE, "--wait", "--timeout", "120s"])?;
    let result = install_plainly(&cluster)
        .and_then(|()| ensure_working(&cluster, "by-kubectl"))
        .and_then(|()| remove_plainly_and_release_finalizers(&cluster));
    // Helm cannot install over objects that it does not own.
    let removed = remove_plainly(&cluster);
    let restored = install::helm(&cluster, &Progress::new());
    result.and(removed).and(restored)?;
    ensure_working(&cluster, "by-helm-again")
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn running_agents_survive_an_upgrade_an_uninstall_and_a_reinstall() -> Result<()> {
    let _guard = INSTALLATION.lock();
    let cluster = TestCluster::of_test()?;
    cluster.in_namespace("kept", |namespace| {
        let first = namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        let agents = namespace.start_recorders(ENGINE, 1)?;
        let restart_counts = |namespace: &Namespace| -> Result<Value> {
            let pod = namespace.get_json("pod", &agents[0].pod)?;
            let restarts = |kind: &str| pod["status"][kind][0]["restartCount"].clone();
            let uid = pod["metadata"]["uid"].clone();
            Ok(json!([uid, restarts("containerStatuses"), restarts("initContainerStatuses")]))
        };
        let before = restart_counts(namespace)?;

        let chart = path("decree");
        let values = ["--set", "logLevel=debug", "--set", "replicas=1", "--set", "webhook.timeoutSeconds=15"];
        let options = ["--namespace", NAMESPACE, "--reuse-values", "--wait", "--timeout", "180s"];
        let upgrade = [&["upgrade", RELEASE, &chart][..], &options, &values].concat();
        with_admission_load(namespace, || {
            cluster.helm(&upgrade)?;
            let operators = format!("app.kubernetes.io/instance={RELEASE}");
            namespace.wait("the old operator pods to terminate", TIMEOUT, || {
                Ok((cluster.list(NAMESPACE, "pods", &operators)?.len() == 1).then_some(()))
            })
        })?;
        ensure_working(&cluster, "upgraded")?;
        ensure!(restart_counts(namespace)? == before, "an upgrade restarted an agent");

        let authority = namespace.wait("the peer CA", TIMEOUT, || {
            let authority = peers_authority(&cluster)?;
            Ok((!authority.is_empty()).then_some(authority))
        })?;
        let restored = without_an_operator(&cluster, namespace);
        install::helm(&cluster, &Progress::new())?;
        restored?;
        ensure!(
            peers_authority(&cluster)? == authority,
            "the peer CA changed, so group members would not trust the new operator"
        );
        let after = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        ensure!(first["metadata"]["uid"] == after["metadata"]["uid"], "the engine was recreated");
        ensure!(first["status"]["topic"]["id"] == after["status"]["topic"]["id"], "the topic was recreated");
        ensure!(restart_counts(namespace)? == before, "an agent was restarted");
        // The pod that started without a sidecar is detected and replaced.
        namespace.wait_agents(ENGINE, 2, Duration::from_secs(240)).map(drop)
    })
}

/// Runs `work` while continuously creating labeled pods as dry runs, and fails if any is rejected.
fn with_admission_load<T>(namespace: &Namespace, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let pod = manifests::recorder_pod(ENGINE).to_string();
    let stop = AtomicBool::new(false);
    let create = ["--namespace", namespace.name(), "create", "--dry-run=server", "-f", "-"];
    std::thread::scope(|scope| {
        let client = scope.spawn(|| -> Result<()> {
            while !stop.load(Ordering::Relaxed) {
                namespace
                    .cluster()
                    .kubectl_with_input(&create, &pod)
                    .with_context(|| format!("create a pod at {}", jiff::Timestamp::now()))?;
            }
            Ok(())
        });
        let done = stop_after(&stop, work);
        match (done, join(client)?) {
            (Err(error), Err(client)) => Err(error.context(format!("a client failed too: {client:#}"))),
            (done, created) => created.and(done),
        }
    })
}

/// The CA that group members trust.
fn peers_authority(cluster: &TestCluster) -> Result<String> {
    let secret = format!("{RELEASE}-peers");
    cluster.kubectl(&["-n", NAMESPACE, "get", "secret", &secret, "-o", r"jsonpath={.data.ca\.crt}"])
}

/// Uninstalls Decree. Checks that engines keep their resources, and that a namespace can be deleted even with
/// `deletionPolicy: Delete`.
fn without_an_operator(cluster: &TestCluster, namespace: &Namespace) -> Result<()> {
    let other = cluster.namespace("unheld")?;
    let mut engine = manifests::recorder_engine(cluster, ENGINE);
    engine["spec"]["kafka"]["deletionPolicy"] = json!("Delete");
    other.apply(&engine.to_string())?;
    other.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
    cluster.helm(&["uninstall", RELEASE, "--namespace", NAMESPACE, "--wait", "--timeout", "180s"])?;
    let with_finalizer = other.get_json("decisionengine", ENGINE)?;
    ensure!(
        with_finalizer["metadata"]["finalizers"].is_null(),
        "the engine still has a finalizer: {}",
        with_finalizer["metadata"]
    );
    cluster.kubectl(&["delete", "namespace", other.name(), "--timeout=60s"])?;
    namespace.get_json("decisionengine", ENGINE)?;
    namespace.get_json("secret", &format!("decree-{ENGINE}"))?;
    namespace.scale(&format!("deployment/{ENGINE}"), 2)?;
    namespace.wait("a pod without a sidecar", TIMEOUT, || {
        let pods = namespace.list_json("pods", &format!("decree.dev/engine={ENGINE}"))?;
        Ok((pods.len() == 2).then_some(()))
    })
}

/// Renders and applies both charts, twice.
fn install_plainly(cluster: &TestCluster) -> Result<()> {
    for chart in CHARTS {
        let manifests = rendered(cluster, chart)?;
        ensure!(!manifests.contains("helm.sh/hook"), "the rendered manifests contain Helm hooks");
        apply_server_side(cluster, NAMESPACE, &manifests)?;
        if chart == "decree" {
            let deployment = format!("--selector=app.kubernetes.io/instance={RELEASE}");
            cluster.kubectl(&[
                "-n",
                NAMESPACE,
                "rollout",
                "status",
                "deployment",
                &deployment,
                "--timeout=120s",
            ])?;
        }
        let first = versions(cluster, &manifests)?;
        apply_server_side(cluster, NAMESPACE, &manifests)?;
        let second = versions(cluster, &manifests)?;
        ensure!(!first.is_empty() && first == second, "applied twice: {first:?}, then {second:?}");
        println!("{chart}: {} objects, applied twice and unchanged", first.len());
    }
    Ok(())
}

fn remove_plainly(cluster: &TestCluster) -> Result<()> {
    let manifests = rendered(cluster, "decree")?;
    let arguments = ["delete", "--ignore-not-found", "--wait", "-f", "-"];
    cluster.kubectl_with_input(&arguments, &manifests).map(drop)
}

/// Checks that the cleanup command in docs/how-to/install.md removes Decree's finalizer and keeps others.
fn remove_plainly_and_release_finalizers(cluster: &TestCluster) -> Result<()> {
    cluster.in_namespace("held", |namespace| {
        let mut engine = manifests::recorder_engine(cluster, ENGINE);
        engine["metadata"]["finalizers"] = json!(["example.com/other"]);
        engine["spec"]["kafka"]["deletionPolicy"] = json!("Delete");
        namespace.apply(&engine.to_string())?;
        let with_finalizer = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let finalizers = |engine: &Value| engine["metadata"]["finalizers"].clone();
        let result = remove_plainly(cluster).and_then(|()| {
            // It fails if an engine of an earlier, terminating namespace disappears meanwhile.
            let command = documented("kubectl get decisionengines -A")?;
            namespace.wait("the finalizers to be removed", TIMEOUT, || cluster.shell(&command).map(Some))?;
            namespace.get_json("decisionengine", ENGINE)
        });
        // Otherwise the namespace would never terminate.
        let patch = r#"{"metadata":{"finalizers":null}}"#;
        namespace.patch_engine(ENGINE, patch)?;
        let remaining = finalizers(&result?);
        ensure!(
            finalizers(&with_finalizer) == json!(["example.com/other", "decree.dev/topics"]),
            "{with_finalizer}"
        );
        ensure!(remaining == json!(["example.com/other"]), "remaining finalizers: {remaining}");
        Ok(())
    })
}

/// Checks that an engine is provisioned and a pod becomes its agent.
fn ensure_working(cluster: &TestCluster, prefix: &str) -> Result<()> {
    cluster.in_namespace(prefix, |namespace| {
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        namespace.start_recorders(ENGINE, 1).map(drop)
    })
}

fn path(chart: &str) -> String {
    install::workspace().join("charts").join(chart).display().to_string()
}

/// Renders a chart with the command from docs/how-to/install.md and the test cluster's images.
fn rendered(cluster: &TestCluster, chart: &str) -> Result<String> {
    let command = documented(&format!("helm template {chart} "))?;
    let (render, _) =
        command.split_once(" | ").context("find what docs/how-to/install.md pipes into kubectl")?;
    let image = cluster.image("operator");
    let (registry, tag) = image.rsplit_once("/operator:").context("split the name of an image")?;
    let charts = format!("{}/", install::workspace().join("charts").display());
    let word =
        |word: &str| word.replace("charts/", &charts).replace("REGISTRY", registry).replace("TAG", tag);
    let words: Vec<String> = render.split_whitespace().skip(1).map(word).collect();
    cluster.helm(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Finds the command with this prefix in docs/how-to/install.md, so that the test runs what users copy.
fn documented(prefix: &str) -> Result<String> {
    let page = install::workspace().join("docs/how-to/install.md");
    let page = std::fs::read_to_string(page).context("read docs/how-to/install.md")?;
    let joined = page.replace("\\\n", "");
    let command = joined.lines().map(str::trim).find(|line| line.starts_with(prefix));
    command.map(str::to_owned).with_context(|| format!("find {prefix:?} in docs/how-to/install.md"))
}

fn apply_server_side(cluster: &TestCluster, namespace: &str, manifests: &str) -> Result<()> {
    // Take over Helm's fields, as a user who migrates from Helm would.
    let arguments = ["apply", "--server-side", "--force-conflicts", "--field-manager=gitops", "-f", "-"];
    cluster.kubectl_with_input(&[&["--namespace", namespace][..], &arguments].concat(), manifests).map(drop)
}

/// The generation of each object in the manifests, or its resource version if it has none.
fn versions(cluster: &TestCluster, manifests: &str) -> Result<BTreeMap<String, Value>> {
    let list = cluster.kubectl_with_input(&["get", "-f", "-", "-o", "json"], manifests)?;
    let list: Value = serde_json::from_str(&list).context("parse what kubectl get printed")?;
    Ok(versions_in(list["items"].as_array().map_or(&[], Vec::as_slice)))
}

/// Like [`versions`], for all objects of these kinds in the namespace.
fn owned(namespace: &Namespace, kinds: &[&str]) -> Result<BTreeMap<String, Value>> {
    let lists = kinds.iter().map(|kind| namespace.list_json(kind, "")).collect::<Result<Vec<_>>>()?;
    Ok(versions_in(&lists.concat()))
}

fn versions_in(objects: &[Value]) -> BTreeMap<String, Value> {
    let version = |object: &Value| {
        let metadata = &object["metadata"];
        // Prefer the generation, because status updates change a Deployment's resource version.
        let number = if metadata["generation"].is_null() { "resourceVersion" } else { "generation" };
        (format!("{} {}", object["kind"], metadata["name"]), metadata[number].clone())
    };
    objects.iter().map(version).collect()
}
