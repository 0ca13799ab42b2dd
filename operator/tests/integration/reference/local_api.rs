//! Generates `docs/reference/local-api.md` from `docs/reference/openapi.yaml`.

// Unlike a JSON value, this type keeps the order of the file.
use serde_yaml::Value;

use crate::golden;
use crate::markdown::Page;

const OPENAPI: &str = include_str!("../../../../docs/reference/openapi.yaml");
/// Replaces a row that nearly every route would have.
const PROBLEMS: &str =
    "A status that a route does not list is an error of the sidecar, with a [Problem](#problem).";

#[test]
fn the_page_is_current() {
    let file = Document(serde_yaml::from_str(OPENAPI).unwrap());
    let mut page = Page::new("Local API reference", "openapi.yaml");
    page.text(description(&file.0["info"]));
    page.text(PROBLEMS);
    page.heading(2, "Restricted access");
    page.text(description(&file.0["components"]["securitySchemes"]["token"]));
    for tag in items(&file.0["tags"]) {
        file.write_tag(&mut page, tag);
    }
    page.heading(2, "Schemas");
    for (name, schema) in entries(&file.0["components"]["schemas"]) {
        if schema["type"] == "object" {
            page.heading(3, name);
            page.text(description(schema));
            write_fields(&mut page, file.field_rows("", schema));
        }
    }
    golden::assert_current("../docs/reference/local-api.md", &page.finish());
}

/// Fields with the same type and description share a row, unless they are nested.
fn write_fields(page: &mut Page, fields: Vec<[String; 3]>) {
    let mut rows: Vec<[String; 3]> = Vec::new();
    for field in fields {
        let is_nested = |row: &[String; 3]| row[0].contains('.');
        match rows.iter_mut().find(|row| row[1..] == field[1..] && !is_nested(row) && !is_nested(&field)) {
            Some([names, ..]) => *names = format!("{names}, {}", field[0]),
            None => rows.push(field),
        }
    }
    page.table(["Field", "Type", "Description"], &rows);
}

struct Document(Value);

impl Document {
    fn write_tag(&self, page: &mut Page, tag: &Value) {
        let (initial, rest) = tag["name"].as_str().unwrap().split_at(1);
        page.heading(2, &(initial.to_uppercase() + rest));
        page.text(description(tag));
        for (path, item) in entries(&self.0["paths"]) {
            for (method, operation) in entries(item).filter(|(_, entry)| entry["tags"][0] == tag["name"]) {
                // A path has its own summary if it treats all methods alike.
                if item["summary"].is_string() {
                    self.write_operation(page, path, item, operation);
                    break;
                }
                let title = format!("{} {path}", method.to_uppercase());
                self.write_operation(page, &title, item, operation);
            }
        }
    }

    fn write_operation(&self, page: &mut Page, title: &str, item: &Value, operation: &Value) {
        let described = if item["summary"].is_string() { item } else { operation };
        page.heading(3, title);
        page.text(&format!("{}.", described["summary"].as_str().unwrap().trim_end_matches('.')));
        page.text(description(described));

        let parameters = items(&item["parameters"]).chain(items(&operation["parameters"]));
        let mut rows: Vec<_> = parameters.map(|parameter| self.parameter_row(parameter)).collect();
        // The heading already shows these.
        rows.retain(|[_, place, kind, text]| place != "path" || kind != "string" || !text.trim().is_empty());
        if let Some(body) = operation.get("requestBody") {
            rows.push([
                "Body".to_owned(),
                String::new(),
                self.body_types(body),
                description(body).to_owned(),
            ]);
        }
        page.table(["Parameter", "In", "Type", "Description"], &rows);

        let responses = entries(&operation["responses"]);
        let mut rows: Vec<_> =
            responses.map(|(status, response)| self.response_row(status, response)).collect();
        rows.retain(|[status, body, _]| status != "Any other" || body != "[Problem](#problem)");
        page.table(["Status", "Body", "Description"], &rows);
    }

    fn parameter_row(&self, parameter: &Value) -> [String; 4] {
        let parameter = self.resolve(parameter);
        let schema = self.resolve(&parameter["schema"]);
        let mut text = format!("{} {}", description(parameter), description(schema));
        for (keyword, label) in [("default", "Default"), ("maximum", "Maximum")] {
            if let Some(value) = schema.get(keyword) {
                text += &format!(" {label}: `{}`.", serde_yaml::to_string(value).unwrap().trim());
            }
        }
        let name = format!("`{}`", parameter["name"].as_str().unwrap());
        [name, parameter["in"].as_str().unwrap().to_owned(), self.type_name(schema), text]
    }

    fn response_row(&self, status: &str, response: &Value) -> [String; 3] {
        let response = self.resolve(response);
        let mut text = description(response).to_owned();
        let headers: Vec<_> = entries(&response["headers"]).map(|(name, _)| format!("`{name}`")).collect();
        if !headers.is_empty() {
            text += &format!(" Headers: {}.", headers.join(", "));
        }
        [status.replace("default", "Any other"), self.body_types(response), text]
    }

    fn body_types(&self, body: &Value) -> String {
        let mut names = Vec::new();
        for (_, content) in entries(&body["content"]) {
            let name = self.type_name(&content["schema"]);
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names.join(" or ")
    }

    /// A row for each field of an object, followed by the fields of those that have no named schema.
    fn field_rows(&self, prefix: &str, object: &Value) -> Vec<[String; 3]> {
        let mut rows = Vec::new();
        for (name, field) in entries(&object["properties"]) {
            let resolved = self.resolve(field);
            let mut kind = self.type_name(field);
            if resolved["nullable"] == true {
                kind += " or null";
            }
            if items(&object["required"]).any(|required| required == name) {
                kind += ", required";
            }
            // A named object is described in its own section.
            let text = description(if resolved["type"] == "object" { field } else { resolved });
            rows.push([format!("`{prefix}{name}`"), kind, text.to_owned()]);
            rows.extend(self.field_rows(&format!("{prefix}{name}."), field));
            rows.extend(self.field_rows(&format!("{prefix}{name}[]."), &field["items"]));
        }
        rows
    }

    fn type_name(&self, schema: &Value) -> String {
        let resolved = self.resolve(schema);
        let values: Vec<_> =
            items(&resolved["enum"]).map(|value| format!("`{}`", value.as_str().unwrap())).collect();
        match (resolved["type"].as_str(), schema["$ref"].as_str()) {
            _ if !values.is_empty() => values.join(" or "),
            _ if resolved["format"] == "binary" => "bytes".to_owned(),
            (Some("object"), Some(target)) => {
                let name = target.rsplit_once('/').unwrap().1;
                format!("[{name}](#{})", name.to_lowercase())
            }
            (Some("array"), _) => format!("list of {}", self.type_name(&resolved["items"])),
            (name, _) => name.unwrap_or("any").to_owned(),
        }
    }

    /// Follows a `$ref`, if `item` is one.
    fn resolve<'a>(&'a self, item: &'a Value) -> &'a Value {
        match item["$ref"].as_str() {
            Some(target) => target.split('/').skip(1).fold(&self.0, |parent, key| &parent[key]),
            None => item,
        }
    }
}

fn description(item: &Value) -> &str {
    item["description"].as_str().unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_sequence().into_iter().flatten()
}

fn entries(map: &Value) -> impl Iterator<Item = (&str, &Value)> {
    map.as_mapping().into_iter().flatten().map(|(key, value)| (key.as_str().unwrap(), value))
}
