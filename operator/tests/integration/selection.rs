//! Table tests of the injection decision: every rejection with its remedy, every skip, and idempotence.

use decree_crds::DecisionEngine;
use decree_operator::admission::inject::select::Skip;
use decree_operator::admission::inject::sidecar::Sidecar;
use decree_operator::admission::inject::{Admission, admit};
use k8s_openapi::api::core::v1::Pod;
use proptest::prelude::*;
use serde_json::{Value, json};

fn engine(name: &str, agents: &Value) -> DecisionEngine {
    let spec = json!({"kafka": {"bootstrapServers": ["k:9092"]}, "agents": agents});
    serde_json::from_value(json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
        "metadata": {"name": name, "namespace": "shop"}, "spec": spec
    }))
    .unwrap()
}

fn agent(class: &str, container: Option<&str>) -> Value {
    json!({"class": class, "app": {"port": 9000, "container": container}, "apply": {"path": "/d"}})
}

fn engines() -> Vec<DecisionEngine> {
    vec![
        engine("single", &json!([agent("only", None)])),
        engine("named", &json!([agent("only", Some("app"))])),
        engine("double", &json!([agent("one", None), agent("two", None)])),
        engine("proxied", &json!([proxied()])),
        persistent(),
    ]
}

/// An engine on the Raft backend whose sidecars keep their state on a pod volume.
fn persistent() -> DecisionEngine {
    let mut engine = engine("persistent", &json!([agent("only", Some("app"))]));
    engine.spec.consensus_group = serde_json::from_value(json!({"name": "persistent"})).unwrap();
    engine.spec.sidecar = serde_json::from_value(json!({"volume": {"name": "state"}})).unwrap();
    engine
}

fn proxied() -> Value {
    json!({
        "class": "only", "app": {"port": 9000, "container": "app", "scratch": ["tmp", "old"]},
        "replicate": {"rules": [{"methods": ["PUT"], "pathPrefix": "/"}]}
    })
}

fn admission_of(pod: &Value) -> Admission {
    let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
    admit(&pod, "shop", &engines(), &Sidecar::new("decree/sidecar:test"))
}

fn pod(labels: &Value, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "labels": labels}, "spec": spec})
}

fn engine_label(engine: &str) -> Value {
    json!({"decree.dev/engine": engine})
}

fn app() -> Value {
    json!({"containers": [{"name": "app"}]})
}

#[test]
fn each_invalid_pod_is_refused_with_its_reason_and_remedy() {
    let two = json!({"containers": [{"name": "app"}, {"name": "log"}]});
    let double = |class: &str| json!({"decree.dev/engine": "double", "decree.dev/class": class});
    let with = |key: &str, value: Value| {
        let mut spec = app();
        spec[key] = value;
        spec
    };
    let in_app = |key: &str, value: Value| json!({"containers": [{"name": "app", key: value}]});
    let cases: Vec<(&str, Value, &[&str])> = vec![
        (
            "UnknownEngine",
            pod(&engine_label("polcy"), &app()),
            &["\"polcy\"", "\"shop\"", "double, named, persistent, proxied, single"],
        ),
        ("UnknownEngine", pod(&engine_label(""), &app()), &["decree.dev/engine"]),
        ("MissingClass", pod(&engine_label("double"), &app()), &["one, two", "decree.dev/class"]),
        ("UnknownClass", pod(&double("three"), &app()), &["\"three\"", "one, two"]),
        ("ContainerNotNamed", pod(&engine_label("single"), &two), &["app, log", "app.container"]),
        (
            "NoSuchContainer",
            pod(&engine_label("named"), &json!({"containers": [{"name": "log"}]})),
            &["\"app\"", "only: log"],
        ),
        (
            "HostNetwork",
            pod(&engine_label("single"), &with("hostNetwork", json!(true))),
            &["Remove hostNetwork"],
        ),
        (
            "PortTaken",
            pod(
                &engine_label("single"),
                &in_app("ports", json!([{"containerPort": 80}, {"containerPort": 7072}])),
            ),
            &["\"app\"", "7072", "another port"],
        ),
        (
            "PortTaken",
            pod(
                &engine_label("single"),
                &with("initContainers", json!([{"name": "i", "ports": [{"containerPort": 7070}]}])),
            ),
            &["\"i\"", "7070"],
        ),
        (
            "ContainerTaken",
            pod(&engine_label("named"), &json!({"containers": [{"name": "app"}, {"name": "decree"}]})),
            &["Rename it", "template"],
        ),
        (
            "VolumeTaken",
            pod(&engine_label("single"), &with("volumes", json!([{"name": "decree-state", "emptyDir": {}}]))),
            &["\"decree-state\"", "Rename it"],
        ),
        (
            "MountTaken",
            pod(
                &engine_label("single"),
                &in_app("volumeMounts", json!([{"name": "v", "mountPath": "/run/decree/"}])),
            ),
            &["/run/decree", "elsewhere"],
        ),
        (
            "SidecarVolumeMissing",
            pod(&engine_label("persistent"), &app()),
            &["\"persistent\"", "\"state\"", "spec.sidecar.volume", "volumeClaimTemplates"],
        ),
        (
            "SidecarVolumeShared",
            pod(
                &engine_label("persistent"),
                &json!({
                    "containers": [{"name": "app"}, {"name": "log", "volumeMounts": [{"name": "state", "mountPath": "/s"}]}],
                    "volumes": [{"name": "state", "emptyDir": {}}]
                }),
            ),
            &["\"log\"", "\"state\"", "dedicated volume"],
        ),
        ("Windows", pod(&engine_label("single"), &with("os", json!({"name": "windows"}))), &["Linux"]),
        (
            "Windows",
            pod(&engine_label("single"), &with("nodeSelector", json!({"kubernetes.io/os": "windows"}))),
            &["Linux"],
        ),
        (
            "OutlivingVolume",
            with_volumes(
                "proxied",
                &json!([{"name": "data", "mountPath": "/d"}, {"name": "host", "mountPath": "/h"}]),
            ),
            &[
                "\"app\"",
                "volume data, persistentVolumeClaim; volume host, hostPath",
                "readOnly: true",
                "agents[].app.scratch",
                "\"proxied\"",
                "emptyDir",
            ],
        ),
    ];
    for (reason, pod, parts) in cases {
        let Admission::Refused(refusal) = admission_of(&pod) else { panic!("{reason}: not refused: {pod}") };
        assert_eq!(refusal.reason(), reason);
        let message = refusal.to_string();
        assert!(parts.iter().all(|part| message.contains(part)), "{reason}: {message}");
    }
}

fn with_volumes(engine: &str, mounts: &Value) -> Value {
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data-0"}},
        {"name": "old", "persistentVolumeClaim": {"claimName": "old-0"}},
        {"name": "host", "hostPath": {"path": "/var/lib/x"}},
        {"name": "cache", "emptyDir": {}},
        {"name": "tmp", "emptyDir": {}}
    ]);
    let containers = json!([
        {"name": "app", "volumeMounts": mounts},
        {"name": "log", "volumeMounts": [{"name": "data", "mountPath": "/d"}]}
    ]);
    pod(&engine_label(engine), &json!({"containers": containers, "volumes": volumes}))
}

#[test]
fn writable_volumes_determine_the_restart_mode() {
    let cases = [
        (json!([{"name": "tmp", "mountPath": "/tmp"}, {"name": "old", "mountPath": "/old"}]), "Container"),
        (json!([{"name": "data", "mountPath": "/d", "readOnly": true}]), "Container"),
        (json!([{"name": "cache", "mountPath": "/c"}]), "Pod"),
    ];
    for (mounts, expected) in cases {
        let after = injected(&with_volumes("proxied", &mounts)).unwrap();
        assert_eq!(variable(&after, "DECREE_RESTART"), expected, "{mounts}");
        let probe = &after["spec"]["containers"][0]["livenessProbe"];
        assert_eq!(probe.is_null(), expected == "Pod", "{mounts}: {probe}");
    }
}

#[test]
fn a_volume_that_another_webhook_adds_later_is_refused_too() {
    let mut after = injected(&with_volumes("proxied", &json!([]))).unwrap();
    let mounts = after["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap();
    mounts.push(json!({"name": "data", "mountPath": "/d"}));
    let Admission::Refused(refusal) = admission_of(&after) else { panic!() };
    assert_eq!(refusal.reason(), "OutlivingVolume");
}

#[test]
fn an_empty_dir_that_another_webhook_adds_later_requires_a_pod_restart() {
    let mut after = injected(&with_volumes("proxied", &json!([]))).unwrap();
    let mounts = after["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap();
    mounts.push(json!({"name": "cache", "mountPath": "/c"}));
    after["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "added"}));
    let Admission::Amended { patch } = admission_of(&after) else { panic!() };
    json_patch::patch(&mut after, &patch).unwrap();
    assert_eq!(variable(&after, "DECREE_RESTART"), "Pod");
    let status = after["metadata"]["annotations"]["decree.dev/status"].as_str().unwrap();
    assert!(status.contains(r#""because":"it writes to the volume cache (emptyDir)""#), "{status}");
    assert_eq!(
        admission_of(&after),
        Admission::Unchanged(Skip::AlreadyInjected),
        "and a third call patches nothing"
    );
}

#[test]
fn pod_level_resources_replace_the_sidecars_defaults() {
    let mut spec = app();
    let with_defaults = injected(&pod(&engine_label("single"), &spec)).unwrap();
    assert!(with_defaults["spec"]["initContainers"][0]["resources"]["requests"].is_object());
    spec["resources"] = json!({"requests": {"memory": "64Mi"}, "limits": {"memory": "64Mi"}});
    let shared = injected(&pod(&engine_label("single"), &spec)).unwrap();
    assert_eq!(shared["spec"]["initContainers"][0]["resources"], json!({}));
}

#[test]
fn the_sidecar_gets_an_ephemeral_storage_limit_only_if_the_pod_has_one() {
    let mut spec = app();
    let disk = |spec: &Value| {
        let pod = injected(&pod(&engine_label("single"), spec)).unwrap();
        pod["spec"]["initContainers"][0]["resources"]["limits"]["ephemeral-storage"].clone()
    };
    assert_eq!(disk(&spec), Value::Null, "a limit on the sidecar alone would limit the whole pod");
    spec["containers"][0]["resources"] = json!({"limits": {"ephemeral-storage": "512Mi"}});
    assert_eq!(disk(&spec), "1088Mi");
}

/// A pod with an ephemeral-storage limit and the given emptyDir for the sidecar's state.
fn with_empty_dir(source: &Value) -> Value {
    let containers = json!([{"name": "app", "resources": {"limits": {"ephemeral-storage": "512Mi"}}}]);
    let volumes = json!([{"name": "state", "emptyDir": source}]);
    pod(&engine_label("persistent"), &json!({"containers": containers, "volumes": volumes}))
}

#[test]
fn a_members_state_limit_follows_the_empty_dirs_size_limit() {
    for (source, state, disk) in [
        (json!({"sizeLimit": "4Gi"}), 4_u64 << 30, "4160Mi"),
        (json!({"sizeLimit": "0"}), 1 << 30, "1088Mi"),
        (json!({}), 1 << 30, "1088Mi"),
    ] {
        let after = injected(&with_empty_dir(&source)).unwrap();
        assert_eq!(variable(&after, "DECREE_STATE_LIMIT"), state.to_string(), "{source}");
        let limits = &after["spec"]["initContainers"][0]["resources"]["limits"];
        assert_eq!(limits["ephemeral-storage"], disk, "{source}");
    }
}

#[test]
fn a_members_state_limit_fits_its_ephemeral_storage_limit() {
    let pod: Pod = serde_json::from_value(with_empty_dir(&json!({"sizeLimit": "4Gi"}))).unwrap();
    let mut defaults = Sidecar::new("decree/sidecar:test");
    defaults.resources = serde_json::from_value(json!({"limits": {"ephemeral-storage": "2112Mi"}})).unwrap();
    let Admission::Injected { injection, .. } = admit(&pod, "shop", &engines(), &defaults) else { panic!() };
    assert_eq!(injection.state_limit, Some(2 << 30));
}

#[test]
fn without_a_group_the_state_limit_is_the_one_that_the_kubelet_enforces() {
    let limit = |volume: Option<Value>, resources: Value| {
        let mut engine = engine("single", &json!([agent("only", None)]));
        let mut spec = json!({"containers": [{"name": "app"}]});
        let mut sidecar = json!({"resources": resources});
        if let Some(mut volume) = volume {
            volume["name"] = json!("state");
            spec["volumes"] = json!([volume]);
            sidecar["volume"] = json!({"name": "state"});
        }
        engine.spec.sidecar = serde_json::from_value(sidecar).unwrap();
        let pod: Pod = serde_json::from_value(pod(&engine_label("single"), &spec)).unwrap();
        let admission = admit(&pod, "shop", &[engine], &Sidecar::new("decree/sidecar:test"));
        let Admission::Injected { injection, .. } = admission else { panic!("{admission:?}") };
        injection.state_limit
    };
    let unlimited = || Some(json!({"emptyDir": {}}));
    let disk = || json!({"limits": {"ephemeral-storage": "2112Mi"}});
    assert_eq!(limit(None, json!({})), Some(1 << 30));
    assert_eq!(limit(Some(json!({"emptyDir": {"sizeLimit": "4Gi"}})), json!({})), Some(4 << 30));
    assert_eq!(limit(Some(json!({"emptyDir": {"sizeLimit": "4Gi"}})), disk()), Some(2 << 30));
    assert_eq!(limit(unlimited(), json!({})), None);
    assert_eq!(limit(unlimited(), disk()), Some(2 << 30));
    assert_eq!(limit(Some(json!({"persistentVolumeClaim": {"claimName": "state"}})), disk()), None);
}

#[test]
fn a_container_that_another_webhook_adds_later_is_not_the_application() {
    let mut after = injected(&pod(&engine_label("single"), &app())).unwrap();
    after["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "added"}));
    assert_eq!(admission_of(&after), Admission::Unchanged(Skip::AlreadyInjected));
}

#[test]
fn the_mirror_of_a_static_pod_is_refused() {
    let mut pod = pod(&engine_label("single"), &app());
    pod["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    let Admission::Refused(refusal) = admission_of(&pod) else { panic!() };
    assert_eq!(refusal.reason(), "StaticPod");
}

fn variable(pod: &Value, name: &str) -> Value {
    let sidecar = pod["spec"]["initContainers"].as_array().unwrap();
    let variables = sidecar.iter().find(|each| each["name"] == "decree").unwrap()["env"].as_array().unwrap();
    variables.iter().find(|each| each["name"] == name).unwrap()["value"].clone()
}

#[test]
fn the_refusal_says_when_the_namespace_has_no_engines() {
    let pod: Pod = serde_json::from_value(pod(&engine_label("policy"), &app())).unwrap();
    let none: [DecisionEngine; 0] = [];
    let Admission::Refused(refusal) = admit(&pod, "shop", &none, &Sidecar::new("s")) else { panic!() };
    assert!(refusal.to_string().contains("it has no engines"), "{refusal}");
}

#[test]
fn a_version_is_an_integer_of_at_least_one() {
    for value in ["", "0", "-1", "1.5", "two", "99999999999"] {
        let mut pod = pod(&engine_label("single"), &app());
        pod["metadata"]["annotations"] = json!({"decree.dev/version": value});
        let Admission::Refused(refusal) = admission_of(&pod) else { panic!("{value} is accepted") };
        assert_eq!(refusal.reason(), "InvalidVersion");
    }
}

#[test]
fn a_pod_without_the_label_is_left_alone() {
    let pod = pod(&json!({"app": "x", "decree.dev/class": "only"}), &app());
    assert_eq!(admission_of(&pod), Admission::Unchanged(Skip::NotLabelled));
}

#[test]
fn a_mesh_proxy_is_never_taken_for_the_application() {
    let spec = json!({"containers": [{"name": "istio-proxy"}, {"name": "server"}]});
    let Admission::Injected { injection, .. } = admission_of(&pod(&engine_label("single"), &spec)) else {
        panic!()
    };
    assert_eq!(injection.application, "server");
}

#[test]
fn a_pod_copied_from_another_engines_agent_is_refused() {
    let mut copied = injected(&pod(&engine_label("single"), &app())).unwrap();
    copied["metadata"]["labels"]["decree.dev/engine"] = json!("named");
    let Admission::Refused(refusal) = admission_of(&copied) else { panic!() };
    assert_eq!(refusal.reason(), "ContainerTaken");
}

fn injected(pod: &Value) -> Option<Value> {
    let Admission::Injected { patch, .. } = admission_of(pod) else { return None };
    let mut after = pod.clone();
    json_patch::patch(&mut after, &patch).unwrap();
    Some(after)
}

fn any_port() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![json!("http"), json!("metrics"), json!(9000), json!(9001), json!("9000")])
}

prop_compose! {
    fn any_probes()(
        port in any_port(),
        handler in prop::sample::select(vec!["httpGet", "tcpSocket"]),
        keys in prop::sample::subsequence(vec!["livenessProbe", "readinessProbe", "startupProbe", "preStop"], 0..=4),
        ports in prop::sample::subsequence(
            vec![
                json!({"name": "http", "containerPort": 9000}),
                json!({"name": "metrics", "containerPort": 9001}),
                json!({"name": "quic", "containerPort": 9000, "protocol": "UDP"}),
                json!({"containerPort": 9000}),
            ],
            0..=4,
        ),
    ) -> Value {
        let mut container = json!({"ports": ports});
        for key in keys {
            let at = if key == "preStop" { &mut container["lifecycle"][key] } else { &mut container[key] };
            *at = json!({handler: {"port": port, "ofTheFuture": 1}});
        }
        container
    }
}

prop_compose! {
    fn any_container()(
        name in prop::sample::select(vec!["app", "log", "istio-proxy"]),
        unknown in any::<bool>(),
        probed in any_probes(),
        mounts in prop::option::of(prop::collection::vec("/[a-z]{1,4}", 0..3)),
    ) -> Value {
        let mut container = probed;
        container["name"] = name.into();
        container["image"] = "i".into();
        if let Some(mounts) = mounts {
            container["volumeMounts"] =
                mounts.iter().map(|path| json!({"name": "v", "mountPath": path})).collect();
        }
        if unknown {
            container["fieldOfTheFuture"] = json!({"x": 1});
        }
        container
    }
}

prop_compose! {
    fn any_pod()(
        labels in prop::sample::select(vec![
            json!({"decree.dev/engine": "single"}),
            json!({"decree.dev/engine": "named", "decree.dev/class": "only"}),
            json!({"decree.dev/engine": "double", "decree.dev/class": "two"}),
            json!({"decree.dev/engine": "proxied"}),
        ]),
        annotations in prop::option::of(prop::sample::select(vec![
            json!({}),
            json!({"decree.dev/version": "3", "kubectl.kubernetes.io/default-container": "log"}),
            json!({"decree.dev/status": "garbage"}),
        ])),
        containers in prop::collection::vec(any_container(), 1..4),
        init in prop::option::of(prop::collection::vec(any_container(), 0..3)),
        volumes in prop::option::of(Just(json!([{"name": "v", "emptyDir": {}}]))),
    ) -> Value {
        let mut pod = pod(&labels, &json!({"containers": containers}));
        if let Some(annotations) = annotations {
            pod["metadata"]["annotations"] = annotations;
        }
        if let Some(init) = init {
            pod["spec"]["initContainers"] = init.into();
        }
        if let Some(volumes) = volumes {
            pod["spec"]["volumes"] = volumes;
        }
        pod
    }
}

/// The port numbers that a container's probes and hooks target, except liveness, which the sidecar takes
/// over.
fn target_ports(container: &Value) -> Vec<Value> {
    let handlers =
        [&container["readinessProbe"], &container["startupProbe"], &container["lifecycle"]["preStop"]];
    let ports =
        handlers.into_iter().flat_map(|handler| [&handler["httpGet"]["port"], &handler["tcpSocket"]["port"]]);
    let number = |port: &Value| {
        let all = container["ports"].as_array().unwrap();
        let named = all.iter().find(|entry| entry["name"] == *port && !port.is_null());
        let numeric_string = port.as_str().and_then(|port| port.parse::<i32>().ok()).map(Value::from);
        named.map(|entry| entry["containerPort"].clone()).or(numeric_string).unwrap_or_else(|| port.clone())
    };
    ports.map(number).collect()
}

/// Removes everything that injection adds or changes.
fn stripped(mut pod: Value) -> Value {
    let is_injected = |value: &Value| value["name"].as_str().is_some_and(|name| name.starts_with("decree"));
    for list in ["initContainers", "volumes"] {
        if let Some(list) = pod["spec"][list].as_array_mut() {
            list.retain(|value| !is_injected(value));
        }
    }
    for container in pod["spec"]["containers"].as_array_mut().unwrap() {
        if let Some(mounts) = container.get_mut("volumeMounts").and_then(Value::as_array_mut) {
            mounts.retain(|value| !is_injected(value));
        }
        let numbers = target_ports(container);
        container["reached"] = numbers.into();
        let container = container.as_object_mut().unwrap();
        container.remove("livenessProbe");
        for key in ["readinessProbe", "startupProbe", "lifecycle"] {
            if let Some(handler) = container.get_mut(key) {
                without_port(handler);
            }
        }
        for port in container["ports"].as_array_mut().unwrap() {
            if port["containerPort"] == 7072 && port["protocol"] != "UDP" {
                port["containerPort"] = 9000.into();
            }
        }
    }
    pod["metadata"] = Value::Null;
    pod
}

fn without_port(handler: &mut Value) {
    let Some(handler) = handler.as_object_mut() else { return };
    handler.remove("port");
    for value in handler.values_mut() {
        without_port(value);
    }
}

/// Removes nulls and empty lists, which are equivalent to absent fields.
fn without_empty(value: Value) -> Value {
    match value {
        Value::Object(map) => map
            .into_iter()
            .filter(|(_, value)| !value.is_null() && value.as_array().is_none_or(|list| !list.is_empty()))
            .map(|(key, value)| (key, without_empty(value)))
            .collect(),
        Value::Array(list) => list.into_iter().map(without_empty).collect(),
        other => other,
    }
}

proptest! {
    #[test]
    fn injection_is_idempotent_and_changes_only_what_it_must(pod in any_pod()) {
        if let Some(after) = injected(&pod) {
            prop_assert_eq!(admission_of(&after), Admission::Unchanged(Skip::AlreadyInjected));
            prop_assert_eq!(without_empty(stripped(after)), without_empty(stripped(pod)));
        }
    }
}
