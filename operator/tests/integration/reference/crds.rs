//! Generates `docs/reference/crds.md` from the CRDs' schemas.

use serde::Deserialize;
use serde_json::Value;

use crate::golden;
use crate::markdown::Page;

const INTRODUCTION: &str = "\
This page lists every field of Decree's two custom resources. `kubectl explain` shows the same text for the version that
you have installed, and `kubectl get decree` lists the objects of both kinds. See also
[Labels and annotations](annotations.md), and [Changing and deleting an engine](lifecycle.md).

An object's name is a DNS label of at most 40 characters. Durations look like `100ms` or `48h`, with no unit above `h`.
Sizes look like `4Mi` or `500k`, without a `B`. A Secret reference looks like `{name: NAME}`, and names a Secret in the
engine's namespace. Changes of a field that is marked *Logged* are recorded in the log, and apply from that position.";

/// A sentence in many descriptions. The introduction has it once.
const LOGGED: &str = "Changes are recorded in the log and apply from that position.";
const SECRET_NAME: &str = "Name of a Secret in the engine's namespace.";

/// Fields whose types Kubernetes defines and documents.
const KUBERNETES_TYPES: [&str; 6] = [
    "status.conditions",
    "spec.sidecar.resources",
    "spec.voterPods.imagePullSecrets",
    "spec.voterPods.nodeAffinity",
    "spec.voterPods.resources",
    "spec.voterPods.tolerations",
];

#[test]
fn the_page_is_current() {
    let mut page = Page::new("Custom resource reference", "the doc comments in crds/src");
    page.text(INTRODUCTION);
    let crds = decree_operator::resources::crds::yaml().unwrap();
    for document in serde_yaml::Deserializer::from_str(&crds) {
        write_kind(&mut page, &Value::deserialize(document).unwrap()["spec"]);
    }
    golden::assert_current("../docs/reference/crds.md", &page.finish());
}

fn write_kind(page: &mut Page, crd: &Value) {
    let kind = text(&crd["names"]["kind"]);
    let version = &crd["versions"][0];
    let schema = &version["schema"]["openAPIV3Schema"];
    page.heading(2, kind);
    page.text(text(&schema["description"]));
    page.text(&format!(
        "API version: `{}/{}`. Scope: {}. Short name: `{}`.",
        text(&crd["group"]),
        text(&version["name"]),
        text(&crd["scope"]),
        text(&crd["names"]["shortNames"][0]),
    ));
    let mut writer = Writer { page, listed: Vec::new() };
    for part in ["spec", "status"] {
        writer.write_section(&format!("{kind} {part}"), part, &schema["properties"][part]);
    }
}

struct Writer<'a> {
    page: &'a mut Page,
    /// Every field so far, with its path.
    listed: Vec<(&'a Value, String)>,
}

/// The rows of one table, and the fields in it that get their own sections.
#[derive(Default)]
struct Section<'a> {
    rows: Vec<[String; 3]>,
    subsections: Vec<(String, &'a Value)>,
}

impl<'a> Writer<'a> {
    fn write_section(&mut self, title: &str, path: &str, schema: &'a Value) {
        self.page.heading(if path.contains("[]") { 4 } else { 3 }, title);
        self.page.text(text(&schema["description"]));
        let mut section = Section::default();
        self.add_fields(&mut section, &fields_prefix(path, schema), "", schema);
        self.page.table(["Field", "Type", "Description"], &section.rows);
        for (path, schema) in section.subsections {
            self.write_section(section_title(&path), &path, schema);
        }
    }

    /// Adds a row for each field below `parent`. A field's path is `base`, which the rows omit, `prefix` and its name.
    fn add_fields(&mut self, section: &mut Section<'a>, base: &str, prefix: &str, parent: &'a Value) {
        let mut fields = fields(parent);
        fields.sort_by_key(|(name, _)| !is_required(parent, name));
        self.listed.extend(fields.iter().map(|(name, field)| (*field, format!("{base}{prefix}{name}"))));
        for (name, field) in fields {
            let label = format!("{prefix}{name}");
            let path = format!("{base}{label}");
            let required = if is_required(parent, name) { ", required" } else { "" };
            let row = |description| [format!("`{label}`"), type_name(field) + required, description];
            let description = field_description(field);

            if has_section(&path, field) {
                section.rows.push(row(section_link(section_title(&path))));
                section.subsections.push((path, field));
            } else if KUBERNETES_TYPES.contains(&path.as_str()) || is_secret_reference(field) {
                section.rows.push(row(description));
            } else if let Some(other) = self.listed_elsewhere(&path, field) {
                section.rows.push(row(format!("{description} It has the same fields as `{other}`.")));
            } else {
                section.rows.push(row(description));
                self.add_fields(section, base, &fields_prefix(&label, field), field);
            }
        }
    }

    /// The path of an earlier object that has the same fields.
    fn listed_elsewhere(&self, path: &str, field: &Value) -> Option<&str> {
        let (_, first) = self.listed.iter().find(|(other, _)| is_repeated(field, other))?;
        (first != path).then_some(first)
    }
}

/// Whether a field gets a section: it is directly below the spec or a class, and has several fields itself.
fn has_section(path: &str, field: &Value) -> bool {
    let parent = path.rsplit_once('.').unwrap().0;
    ["spec", "spec.agents[]"].contains(&parent) && fields(field).len() > 1
}

fn section_title(path: &str) -> &str {
    if path.contains("[]") { path.trim_start_matches("spec.") } else { path }
}

fn section_link(title: &str) -> String {
    let anchor = title.replace(['.', '[', ']'], "").to_lowercase();
    format!("See [`{title}`](#{anchor}).")
}

fn field_description(field: &Value) -> String {
    let words: Vec<_> = text(&field["description"]).split_whitespace().collect();
    words.join(" ").replace(LOGGED, "*Logged.*")
}

fn is_secret_reference(schema: &Value) -> bool {
    fields(schema).len() == 1 && schema["properties"]["name"]["description"] == SECRET_NAME
}

/// Whether two objects have the same several fields. Repeating a single field is as short as referring to it.
fn is_repeated(schema: &Value, other: &Value) -> bool {
    let described = |schema| -> Vec<_> {
        fields(schema).into_iter().map(|(name, field)| (name, &field["description"])).collect()
    };
    fields(schema).len() > 1 && described(schema) == described(other)
}

/// The schema of a list's items, or else the schema itself.
fn element(schema: &Value) -> &Value {
    schema.get("items").unwrap_or(schema)
}

fn fields(schema: &Value) -> Vec<(&String, &Value)> {
    element(schema)["properties"].as_object().into_iter().flatten().collect()
}

fn is_required(parent: &Value, name: &str) -> bool {
    element(parent)["required"].as_array().is_some_and(|names| names.contains(&name.into()))
}

fn fields_prefix(path: &str, schema: &Value) -> String {
    if schema["type"] == "array" { format!("{path}[].") } else { format!("{path}.") }
}

fn type_name(schema: &Value) -> String {
    if let Some(values) = schema["enum"].as_array() {
        let names: Vec<_> = values.iter().filter_map(Value::as_str).map(|name| format!("`{name}`")).collect();
        return names.join(" or ");
    }
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", type_name(&schema["items"])),
        Some("object") if is_secret_reference(schema) => "Secret reference".to_owned(),
        Some("object") if schema.get("additionalProperties").is_some() => "map".to_owned(),
        Some(name) => name.to_owned(),
        None => "integer or string".to_owned(),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
