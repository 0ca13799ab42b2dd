//! Generates the troubleshooting page's index and the alerts' lists of reasons from the catalog, and checks that the
//! catalog is complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use decree_operator::model::reasons::{self, Group, Reason, Trait};

use crate::golden;

const PAGE: &str = "../docs/troubleshooting.md";
const ALERTS: &str = "../charts/decree/files/alerts.yaml";
const SOURCES: [&str; 4] = ["src", "cli/src", "../sidecar/src", "../crds/wire/src"];
/// Pages that list other kinds of codes: the webhook's, the metrics' results and the production checks.
const OTHER_CODES: [&str; 3] =
    [PAGE, "../docs/reference/metrics.md", "../docs/reference/production-checks.md"];
/// CamelCase strings in the sources that are no reasons, such as names in the APIs of Kubernetes, Kafka and S3.
const NOT_REASONS: &str = "AlwaysAllow AtLeastOnce BlobArchived CommandLayout ConsensusGroup \
    ContainerNotFound CrashLoopBackOff CrashPoint DaemonSet DecisionEngine DoesNotExist EndpointSlice \
    BaselineAdminNetworkPolicy CiliumClusterwideNetworkPolicy CiliumNetworkPolicy ClusterNetworkPolicy GlobalNetworkPolicy \
    FallbackToLogsOnError FirstPod HorizontalPodAutoscaler IfHealthyBudget IfNotPresent InvalidArgument \
    InvalidObjectState LogAppendTime MutatingWebhookConfiguration NamespaceTerminating NetworkPolicy \
    NoSuchKey NotImplemented OnDelete PersistentVolumeClaim PodDisruptionBudget PodMonitor PodScheduled \
    PrometheusRule ReadOnlyMany ReadWriteMany ReadWriteOnce ReplicaSet ReplicationController \
    ResourceNotFound RollingUpdate RuntimeDefault ScaledObject ServiceAccount ServiceMonitor StatefulSet \
    AssumeRole AssumeRoleWithWebIdentity GetCallerIdentity GetSessionToken UnknownIssuer \
    OnRootMismatch PeerAuthentication ResourceQuota StoredPacing VerticalPodAutoscaler WiredTiger";

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn read(relative: &str) -> String {
    fs::read_to_string(path(relative)).unwrap()
}

/// Replaces what is between the comments that enclose the generated part `name`.
fn replace_part(page: &str, name: &str, generated: &str) -> String {
    let start = format!("<!-- {name}: generated from operator/src/model/reasons/. Do not edit. -->\n");
    let (before, rest) = page.split_once(&start).expect(name);
    let (_, after) = rest.split_once("<!-- End. -->\n").expect(name);
    format!("{before}{start}{generated}<!-- End. -->\n{after}")
}

fn index() -> String {
    let mut table = String::from("\n| Group | Question | Reasons |\n| --- | --- | --- |\n");
    for group in Group::ALL {
        let link = |row: &Reason| format!("[{}](#{})", row.name, row.name.to_lowercase());
        let links: Vec<_> = group.reasons().iter().map(link).collect();
        table += &format!("| {} | {} | {} |\n", group.title(), group.question(), links.join(", "));
    }
    table + "\n"
}

/// A row for each reason that `page` has no entry for.
fn other_reasons(page: &str) -> String {
    let mut table = String::from("\n| Reason | Meaning and fix |\n| --- | --- |\n");
    for Reason { name, meaning, remedy, .. } in reasons::all() {
        let anchor = format!("<a id=\"{}\"></a>", name.to_lowercase());
        if !page.contains(&anchor) && !page.contains(&format!("\n### {name}\n")) {
            let remedy = remedy.map(|remedy| format!(" {remedy}")).unwrap_or_default();
            table += &format!("| {anchor}`{name}` | {meaning}{remedy} |\n");
        }
    }
    table + "\n"
}

#[test]
fn the_troubleshooting_page_has_every_reason() {
    let written = replace_part(&read(PAGE), "Other reasons", "");
    let page = replace_part(&written, "Other reasons", &other_reasons(&written));
    golden::assert_current(PAGE, &replace_part(&page, "Index", &index()));
}

/// Puts the names of `rows` into the regular expression that follows `matcher`, if the line has one.
fn replace_list<'a>(line: &str, matcher: &str, rows: impl Iterator<Item = &'a Reason>) -> String {
    let Some((before, rest)) = line.split_once(matcher) else { return line.to_owned() };
    let (_, after) = rest.split_once('"').unwrap();
    format!("{before}{matcher}{}\"{after}", rows.map(|row| row.name).collect::<Vec<_>>().join("|"))
}

#[test]
fn each_groups_alert_lists_the_reasons_that_no_other_alert_covers() {
    let is_covered = |row: &Reason| row.traits.iter().any(|one| matches!(one, Trait::CoveredBy(_)));
    let mut group = None;
    let mut generated = String::new();
    for line in read(ALERTS).lines() {
        if let Some(alert) = line.strip_prefix("  - alert: Decree") {
            group = Group::ALL.iter().find(|group| group.name() == alert);
        }
        let rows = group.map(|group| group.reasons()).unwrap_or_default().iter();
        let rows = rows.filter(|row| !row.traits.contains(&Trait::CheckOnly));
        let line = replace_list(line, "reason=~\"", rows.clone().filter(|row| !is_covered(row)));
        generated += &replace_list(&line, "reason!~\"", rows.filter(|row| is_covered(row)));
        generated.push('\n');
    }
    golden::assert_current(ALERTS, &generated);
}

#[test]
fn every_reason_in_the_sources_and_on_the_page_has_a_row() {
    let page = read(PAGE);
    let anchored = page.split("\"></a>`").skip(1).filter_map(|rest| rest.split('`').next());
    let headings =
        page.lines().filter_map(|line| line.strip_prefix("### ")).filter(|name| is_camel_case(name));
    let mut names: BTreeSet<String> = anchored.chain(headings).map(String::from).collect();

    let other_codes = OTHER_CODES.map(read).concat();
    let is_other = |name: &str| {
        let is_alert = name.starts_with("Decree");
        is_alert
            || other_codes.contains(&format!("`{name}`"))
            || NOT_REASONS.split_whitespace().any(|other| other == name)
    };
    for source in SOURCES.into_iter().flat_map(|directory| sources(&path(directory))) {
        let pieces: Vec<_> = source.split('"').collect();
        let strings = pieces
            .windows(2)
            .filter(|pair| !pair[0].ends_with("debug_struct(") && !pair[0].ends_with("debug_tuple("));
        names.extend(
            strings
                .map(|pair| pair[1])
                .filter(|text| is_camel_case(text) && !is_other(text))
                .map(String::from),
        );
    }
    names.retain(|name| reasons::find(name).is_none());
    assert!(
        names.is_empty(),
        "add a row in operator/src/model/reasons/, or the name to NOT_REASONS: {names:?}"
    );
}

/// Whether `text` is two or more capitalized words.
fn is_camel_case(text: &str) -> bool {
    let bytes = text.as_bytes();
    let starts_word = |at: usize| bytes[at].is_ascii_uppercase();
    let has_whole_words = (0..bytes.len()).all(|at| {
        if starts_word(at) {
            bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase)
        } else {
            bytes[at].is_ascii_lowercase()
        }
    });
    has_whole_words && (0..bytes.len()).filter(|at| starts_word(*at)).count() > 1 && starts_word(0)
}

/// The Rust code below `path`, without its tests.
fn sources(path: &Path) -> Vec<String> {
    let name = path.file_name().unwrap().to_str().unwrap();
    if ["tests", "fixture"].iter().any(|word| name.contains(word)) {
        return Vec::new();
    }
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect();
    }
    let source = if name.ends_with(".rs") { fs::read_to_string(path).unwrap() } else { String::new() };
    vec![source.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned()]
}
